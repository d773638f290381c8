-- The tables of `portcullis sync`, and what applications call. The script can be run again.
CREATE SCHEMA IF NOT EXISTS portcullis;

CREATE TABLE IF NOT EXISTS portcullis.relationships (
  resource text COLLATE "C",
  relation text COLLATE "C",
  subject text COLLATE "C",
  caveat text,
  context jsonb,
  expires_at timestamptz,
  PRIMARY KEY (resource, relation, subject)
);

-- The application and the sync process lock these tables first. In any other order, this script would deadlock with them.
DO $$
BEGIN
  -- The application's removals wait until this transaction ends, so none of its statements may wait for long.
  SET LOCAL lock_timeout = '3s';
  LOCK TABLE portcullis.relationships IN SHARE ROW EXCLUSIVE MODE;
  IF to_regclass('portcullis.sync_state') IS NOT NULL THEN
    LOCK TABLE portcullis.sync_state IN EXCLUSIVE MODE;
  END IF;
END $$;

-- The owned relations. `subjects`, `is_followed` and `is_subtracted` are copied from the tenant's schema.
CREATE TABLE IF NOT EXISTS portcullis.relations (
  name text COLLATE "C" PRIMARY KEY,
  subjects text[],
  is_followed boolean NOT NULL DEFAULT false,  -- a row affects others than its subject
  is_new boolean NOT NULL DEFAULT true
);
ALTER TABLE portcullis.relations ADD COLUMN IF NOT EXISTS is_subtracted boolean NOT NULL DEFAULT false;

-- A migration has already inserted the names that a restore of the data, or a new subscription, brings again.
CREATE OR REPLACE FUNCTION portcullis.skip_known_relation() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN CASE WHEN NOT EXISTS (SELECT FROM portcullis.relations WHERE name = NEW.name) THEN NEW END;
END $$;
REVOKE ALL ON FUNCTION portcullis.skip_known_relation FROM PUBLIC;
CREATE OR REPLACE TRIGGER skip_known BEFORE INSERT ON portcullis.relations
FOR EACH ROW EXECUTE FUNCTION portcullis.skip_known_relation();
ALTER TABLE portcullis.relations ENABLE ALWAYS TRIGGER skip_known;

-- The keys whose rows may differ from the tenant. Each entry is in one of these queues:
--   TYPE#RELATION  inserted, and not yet examined; removals overtake it if the relation only gives access
--   changed        updated or deleted, and not yet examined
--   middle         may take access, and could not be written yet
--   gives          only gives access, and awaits its turn
--   refused        only gives access, and is retried
-- The sync process adds entries with negative ids, so that calls of `wait` that have already begun include them.
CREATE SEQUENCE IF NOT EXISTS portcullis.change_ids;
-- A restore of the data brings the old entries, and fires the trigger before it sets the sequence. A newer database has higher ids.
DO $$
BEGIN
  PERFORM setval('portcullis.change_ids', (extract(epoch FROM now()) * 1000000)::bigint) FROM portcullis.change_ids WHERE NOT is_called;
END $$;
CREATE TABLE IF NOT EXISTS portcullis.changes (
  id bigint DEFAULT nextval('portcullis.change_ids'),
  ticket xid8 NOT NULL DEFAULT pg_current_xact_id(),
  queued_at timestamptz NOT NULL DEFAULT statement_timestamp(),
  queue text COLLATE "C",
  resource text COLLATE "C" NOT NULL,
  relation text COLLATE "C" NOT NULL,
  subject text COLLATE "C" NOT NULL,
  refusal text,
  PRIMARY KEY (queue, id)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000, vacuum_truncate = false);
CREATE INDEX IF NOT EXISTS changes_refused ON portcullis.changes (resource, relation, subject) WHERE refusal IS NOT NULL;
-- The resource and the relation to which an UPDATE has moved the subject's row. A suppression follows it there.
ALTER TABLE portcullis.changes ADD COLUMN IF NOT EXISTS moved_to text[];
CREATE INDEX IF NOT EXISTS changes_moved ON portcullis.changes (resource, relation, subject) WHERE moved_to IS NOT NULL;
CREATE INDEX IF NOT EXISTS changes_moved_to ON portcullis.changes (moved_to, subject) WHERE moved_to IS NOT NULL;

-- Differences that only a repair undoes. A suppressed row counts as absent.
CREATE TABLE IF NOT EXISTS portcullis.drift (
  resource text COLLATE "C",
  relation text COLLATE "C",
  subject text COLLATE "C",
  suppressed boolean NOT NULL,
  reason text NOT NULL,
  comparison uuid,  -- a comparison that had already begun, and may have missed it
  PRIMARY KEY (resource, relation, subject)
);
ALTER TABLE portcullis.drift ADD COLUMN IF NOT EXISTS is_deactivated boolean NOT NULL DEFAULT false;
CREATE INDEX IF NOT EXISTS drift_subject ON portcullis.drift (subject);
CREATE INDEX IF NOT EXISTS drift_missing ON portcullis.drift ((split_part(resource, ':', 1) || '#' || relation), is_deactivated)
WHERE suppressed OR reason LIKE 'it was limited %';

-- The application may add columns to its table, so everything else reads this view.
CREATE OR REPLACE VIEW portcullis.desired AS
SELECT resource, relation, subject, caveat, nullif(context, '{}') AS context,
  CASE WHEN expires_at IS NOT NULL THEN
    floor(extract(epoch FROM least(greatest(expires_at, 'epoch'), '9999-12-30 22:00Z')) * 1000)::bigint
  END AS expires_ms
FROM portcullis.relationships;

-- The rows through which a ban may miss somebody, because another writer has deleted or limited their relationships. A deactivated
-- subject needs no ban, unless its row bans others. `OFFSET` keeps the planner from reading all of `drift`.
CREATE OR REPLACE FUNCTION portcullis.missing_bans() RETURNS TABLE (resource text, relation text, subject text, reason text)
LANGUAGE sql STABLE AS $$
  SELECT d.resource, d.relation, d.subject,
    'a ban may miss its subject, because ' || d.reason || ': delete the row, or write its relationship again'
  FROM portcullis.relations o, LATERAL (
    SELECT * FROM portcullis.drift
    WHERE split_part(resource, ':', 1) || '#' || relation = o.name AND is_deactivated <= o.is_followed
      AND (suppressed OR reason LIKE 'it was limited %')
    OFFSET 0
  ) d
  WHERE o.is_subtracted AND (
    SELECT (r.expires_ms < extract(epoch FROM now() - interval '1 day') * 1000) IS NOT TRUE FROM portcullis.desired r
    WHERE (r.resource, r.relation, r.subject) = (d.resource, d.relation, d.subject));
$$;

-- The transactions that wrote a row while it was suppressed.
CREATE TABLE IF NOT EXISTS portcullis.suppressed_writes (
  resource text COLLATE "C",
  relation text COLLATE "C",
  subject text COLLATE "C",
  ticket xid8,
  PRIMARY KEY (resource, relation, subject, ticket),
  FOREIGN KEY (resource, relation, subject) REFERENCES portcullis.drift ON DELETE CASCADE
);
CREATE INDEX IF NOT EXISTS suppressed_writes_ticket ON portcullis.suppressed_writes (ticket);

-- `ENABLE TRIGGER` does not bring back `ALWAYS`, so this stays false once the triggers have been disabled.
CREATE OR REPLACE FUNCTION portcullis.is_capturing() RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT count(*) = 2 FROM pg_trigger
    WHERE tgrelid = 'portcullis.relationships'::regclass AND tgname IN ('capture', 'no_truncate') AND tgenabled = 'A');
END $$;

-- Its row never changes. A physical copy and `pg_upgrade` keep the id of the transaction that inserted it, and a dump does not.
CREATE TABLE IF NOT EXISTS portcullis.origin (created_at timestamptz NOT NULL DEFAULT now());
INSERT INTO portcullis.origin SELECT WHERE NOT EXISTS (SELECT FROM portcullis.origin);

-- Differs in a database that was made from a dump or a template, or that may have missed changes.
CREATE OR REPLACE FUNCTION portcullis.database_identity() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  RETURN concat_ws('/',
    (SELECT string_agg(xmin::text, ',' ORDER BY xmin::text) FROM portcullis.origin),
    (SELECT oid FROM pg_database WHERE datname = current_database()),
    'portcullis.relationships'::regclass::oid,
    portcullis.is_capturing());
END $$;

-- Changes at a failover or a crash, which may lose commits and which a pooler may hide. Recovery from a crash resets the statistics.
CREATE OR REPLACE FUNCTION portcullis.server_started() RETURNS timestamptz
LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN greatest(pg_postmaster_start_time(), (SELECT stats_reset FROM pg_stat_bgwriter));
END $$;

CREATE TABLE IF NOT EXISTS portcullis.sync_state (
  installation uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  tenant text,
  database_identity text,
  server_started timestamptz,                 -- when the session's server started
  cluster text,                               -- the cluster that the last session wrote to
  fence_created bigint,                       -- identifies the tenant: the revision that created the fencing token's role
  holder uuid,                                -- the only session that may change the queue
  step bigint NOT NULL DEFAULT 0,             -- counts durable changes, so that a session notices if one is lost
  writer uuid,                                -- the session and step of the last batch that may have been sent
  writer_step bigint NOT NULL DEFAULT 0,
  watched text,                               -- the tenant's changes are accounted for up to this token
  watched_at timestamptz,
  impacts text,                               -- which relations gave and took access when the queue was sorted
  needs_repair text,                          -- why the queue may not cover every difference
  blocked text,                               -- why a change that may take access cannot be written
  is_partial boolean NOT NULL DEFAULT false,  -- the last batch did not include all that may take access
  may_split boolean NOT NULL DEFAULT false,
  comparison uuid                             -- the only comparison that may end `needs_repair`
);
INSERT INTO portcullis.sync_state SELECT WHERE NOT EXISTS (SELECT FROM portcullis.sync_state);
-- A running process starts again, and so reads the relations.
UPDATE portcullis.sync_state SET holder = NULL, watched_at = NULL, comparison = NULL;
-- The first version of this script identified the database by the server's identifier.
UPDATE portcullis.sync_state SET database_identity = portcullis.database_identity()
WHERE database_identity = regexp_replace(portcullis.database_identity(), '^[^/]*', (pg_control_system()).system_identifier::text);
-- It also suppressed and held the rows that another writer had limited, whose relationships would now be deleted.
UPDATE portcullis.drift SET suppressed = false WHERE suppressed AND reason LIKE 'it was limited %';
DELETE FROM portcullis.changes WHERE id < 0 AND refusal LIKE 'the row may be a ban, and is suppressed because it was limited %';
UPDATE portcullis.sync_state SET database_identity = ''
WHERE (tenant IS NOT NULL OR EXISTS (SELECT FROM portcullis.relationships)) AND NOT portcullis.is_capturing();

-- Reads the state through its index. A long transaction leaves many dead versions, after which the table never shrinks.
CREATE OR REPLACE FUNCTION portcullis.state() RETURNS portcullis.sync_state
LANGUAGE plpgsql STABLE SET enable_seqscan = off SET jit = off AS $$
BEGIN
  RETURN (SELECT s FROM portcullis.sync_state s ORDER BY installation LIMIT 1);
END $$;

CREATE TABLE IF NOT EXISTS portcullis.lease (
  holder uuid PRIMARY KEY DEFAULT gen_random_uuid(),
  until timestamptz NOT NULL DEFAULT '-infinity'
);
INSERT INTO portcullis.lease SELECT WHERE NOT EXISTS (SELECT FROM portcullis.lease);

-- Tests the length and the escapes of an id. Each name has one spelling, so a plain character must not be escaped.
CREATE OR REPLACE FUNCTION portcullis.has_valid_id(object text) RETURNS boolean
LANGUAGE plpgsql STABLE AS $$
DECLARE
  id text := split_part(substr(object, strpos(object, ':') + 1), '#', 1);
BEGIN
  RETURN length(id) <= 1024
    AND id !~ '%(2[BDEF]|3[0-9AD]|4.|5[0-9AF]|6[^0]|7[0-9AC])'
    AND id !~ '%E0%[89]|%ED%[AB]|%F0%8|%F4%[9AB]'
    AND id ~ ('^([^%]|%[0-7][0-9A-F]|(%C[2-9A-F]|%D[0-9A-F]|(%E[0-9A-F]|%F[0-4]%[89AB][0-9A-F])%[89AB][0-9A-F])'
      '%[89AB][0-9A-F])+$');
END $$;

CREATE OR REPLACE FUNCTION portcullis.capture() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  owned text;
  shape text;
  problem text;
  destination text[];
BEGIN
  -- A subscription also brings the publisher's queue, with whose ids new entries would conflict.
  IF current_setting('session_replication_role') = 'replica' THEN
    IF EXISTS (SELECT FROM pg_stat_get_subscription(NULL) WHERE pid = pg_backend_pid()) THEN
      RETURN NULL;
    END IF;
  END IF;
  IF TG_OP = 'TRUNCATE' THEN
    RAISE feature_not_supported USING MESSAGE = 'TRUNCATE cannot be synchronised: use DELETE';
  ELSIF TG_OP <> 'INSERT' THEN
    IF NEW.subject = OLD.subject AND (NEW.resource, NEW.relation) <> (OLD.resource, OLD.relation) THEN
      destination := ARRAY[NEW.resource, NEW.relation];
    END IF;
    INSERT INTO portcullis.changes (queue, resource, relation, subject, moved_to)
    VALUES ('changed', OLD.resource, OLD.relation, OLD.subject, destination);
    IF TG_OP = 'DELETE' THEN
      RETURN NULL;
    END IF;
  END IF;

  problem := CASE
    WHEN NEW.resource !~ '^[^:#]+:[A-Za-z0-9/_|=+.@:%-]+$' THEN
      'the resource must be TYPE:ID, with letters, digits and /_|=+.@:- in the id, and other bytes as %XX'
    WHEN NEW.subject !~ '^[^:# ]+:(?:[*]|[A-Za-z0-9/_|=+.@:%-]+(?:#[^][#:@ ]+)?)$' THEN
      'the subject must be TYPE:ID, TYPE:ID#RELATION or TYPE:*, with letters, digits and /_|=+.@:- in the id, and other bytes as %XX'
  END;
  IF problem IS NULL AND (NEW.caveat IS NOT NULL OR NEW.context IS NOT NULL
      OR strpos(NEW.resource || NEW.subject, '%') > 0 OR octet_length(NEW.resource || NEW.subject) > 1024) THEN
    problem := CASE
      WHEN NOT (portcullis.has_valid_id(NEW.resource) AND portcullis.has_valid_id(NEW.subject)) THEN
        'an id has at most 1,024 bytes, and uses %XX, in upper case, only for the UTF-8 of characters that need it'
      WHEN NEW.caveat !~ '^[^][ :]+$' THEN 'the caveat must be a name, or NULL'
      WHEN NEW.context IS NOT NULL AND NEW.caveat IS NULL THEN 'a context needs a caveat: without one, use SQL''s NULL'
      WHEN jsonb_typeof(NEW.context) <> 'object' OR octet_length(NEW.context::text) > 65536 THEN
        'the context must be a JSON object of at most 64 KiB'
    END;
  END IF;
  IF problem IS NULL THEN
    owned := split_part(NEW.resource, ':', 1) || '#' || NEW.relation;
    shape := concat(
      split_part(NEW.subject, ':', 1),
      CASE WHEN NEW.subject LIKE '%*' THEN ':*' END,
      nullif('#' || split_part(NEW.subject, '#', 2), '#'),
      ' with ' || NEW.caveat,
      CASE WHEN NEW.expires_at IS NULL THEN '' WHEN NEW.caveat IS NULL THEN ' with expiration' ELSE ' and expiration' END);
    INSERT INTO portcullis.changes (queue, resource, relation, subject)
    SELECT name, NEW.resource, NEW.relation, NEW.subject
    FROM portcullis.relations WHERE name = owned AND (subjects IS NULL OR shape = ANY (subjects));
    IF FOUND THEN
      RETURN NULL;
    END IF;
    problem := coalesce(
      (SELECT format('the schema does not allow `%s` in `%s`, only `%s`', shape, name, array_to_string(subjects, ' | '))
       FROM portcullis.relations WHERE name = owned),
      format('`%s` is not synchronised: if it is a relation of the schema, add it with `portcullis sync init --relation`', owned));
  END IF;
  RAISE check_violation USING MESSAGE = format('`%s#%s@%s`: %s', NEW.resource, NEW.relation, NEW.subject, problem);
END $$;
REVOKE ALL ON FUNCTION portcullis.capture FROM PUBLIC;

CREATE OR REPLACE TRIGGER capture AFTER INSERT OR UPDATE OR DELETE ON portcullis.relationships
FOR EACH ROW EXECUTE FUNCTION portcullis.capture();
CREATE OR REPLACE TRIGGER no_truncate BEFORE TRUNCATE ON portcullis.relationships
EXECUTE FUNCTION portcullis.capture();
ALTER TABLE portcullis.relationships ENABLE ALWAYS TRIGGER capture, ENABLE ALWAYS TRIGGER no_truncate;

-- An empty queue proves nothing unless a process has lately compared this database's history with the tenant's.
CREATE OR REPLACE FUNCTION portcullis.is_active(state portcullis.sync_state) RETURNS boolean
LANGUAGE plpgsql AS $$
BEGIN
  RETURN (state.watched_at > clock_timestamp() - interval '5s' AND state.server_started = portcullis.server_started()
    AND state.database_identity = portcullis.database_identity()) IS TRUE;
END $$;

-- One attempt of `wait`, in one snapshot. It covers every earlier commit, because a repeated removal deletes no row.
CREATE OR REPLACE FUNCTION portcullis.progress(own xid8, INOUT upto bigint, OUT code text, OUT message text)
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
DECLARE
  state portcullis.sync_state;
  restriction text;
BEGIN
  IF upto IS NULL THEN
    SELECT last_value INTO upto FROM portcullis.change_ids;
  END IF;
  state := portcullis.state();
  restriction := coalesce(state.needs_repair, state.blocked);
  code := 'PC001';
  IF state.is_partial OR EXISTS (
    SELECT FROM (
      SELECT 'changed' UNION ALL SELECT name FROM portcullis.relations UNION ALL SELECT 'gives' WHERE restriction IS NULL
    ) pending (name)
    WHERE (SELECT id FROM portcullis.changes WHERE queue = pending.name ORDER BY id LIMIT 1) <= upto
  ) THEN
    message := 'the change is not yet in force, and stays queued: see `portcullis sync status`';
    RETURN;
  ELSIF NOT portcullis.is_active(state) THEN
    message := 'no sync process confirms that the change is in force: see `portcullis sync status`';
    RETURN;
  END IF;
  SELECT 'PC002', format('`%s#%s@%s` is held: %s', resource, relation, subject, reason) INTO code, message
  FROM (
    SELECT resource, relation, subject, coalesce(refusal, restriction) AS reason
    FROM portcullis.changes WHERE queue IN ('middle', 'gives', 'refused') AND ticket = own
    UNION ALL
    SELECT resource, relation, subject, reason || ': delete the row, and call `wait` before you add it again'
    FROM portcullis.suppressed_writes w JOIN portcullis.drift USING (resource, relation, subject) WHERE w.ticket = own AND suppressed
  ) held LIMIT 1;
  IF code IS NULL AND restriction IS NULL THEN
    SELECT format('`%s#%s@%s`: %s', resource, relation, subject, reason) INTO restriction FROM portcullis.missing_bans() LIMIT 1;
  END IF;
  IF code IS NULL AND restriction IS NOT NULL THEN
    code := 'PC003';
    message := 'an earlier removal may not be in force: ' || restriction;
  END IF;
END $$;

CREATE OR REPLACE PROCEDURE portcullis.wait(ticket xid8, timeout interval DEFAULT '5s')
LANGUAGE plpgsql AS $$
DECLARE
  began timestamptz := clock_timestamp();
  upto bigint;
  attempt record;
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE 'a replica cannot wait: call the primary' USING ERRCODE = 'PC004';
  END IF;
  LOOP
    -- This fails inside a transaction block, whose snapshot or locks could make the wait endless.
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    IF upto IS NULL AND (CASE WHEN pg_visible_in_snapshot(ticket, pg_current_snapshot()) THEN pg_xact_status(ticket) END)
        IS DISTINCT FROM 'committed' THEN
      RAISE 'transaction % has not committed: pass its pg_current_xact_id() after COMMIT', ticket USING ERRCODE = 'PC004';
    END IF;
    attempt := portcullis.progress(ticket, upto);
    EXIT WHEN attempt.code IS NULL;
    IF attempt.code <> 'PC001' OR clock_timestamp() >= began + coalesce(timeout, '5s') THEN
      RAISE USING ERRCODE = attempt.code, MESSAGE = attempt.message;
    END IF;
    upto := attempt.upto;
    PERFORM pg_sleep(least(0.05, greatest(0.0005, extract(epoch FROM clock_timestamp() - began) / 20)));
  END LOOP;
END $$;

-- JDBC and asyncpg give their parameters a type, and PostgreSQL does not cast a string implicitly.
CREATE OR REPLACE PROCEDURE portcullis.wait(ticket text, timeout text DEFAULT '5s')
LANGUAGE plpgsql AS $$
BEGIN
  CALL portcullis.wait(ticket, timeout::interval);
END $$;

CREATE OR REPLACE PROCEDURE portcullis.wait(ticket text, timeout interval)
LANGUAGE plpgsql AS $$
BEGIN
  -- PostgreSQL 15 casts any text.
  IF ticket !~ '^[0-9]+$' THEN
    RAISE '`%` is not a ticket: pass the result of portcullis.ticket()', ticket USING ERRCODE = 'PC004';
  END IF;
  CALL portcullis.wait(ticket::xid8, timeout);
END $$;

CREATE OR REPLACE FUNCTION portcullis.ticket() RETURNS text
LANGUAGE sql AS 'SELECT pg_catalog.pg_current_xact_id()::text';
