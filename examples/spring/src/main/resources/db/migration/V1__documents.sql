CREATE TABLE documents (
    id text PRIMARY KEY,
    title text NOT NULL
);

CREATE INDEX documents_by_title ON documents (title, id);
