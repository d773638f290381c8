name: imported
model_file: model.fga
tuples:
  - { user: "user:ann", relation: owner, object: "document:plan" }
  - { user: "user:bob", relation: member, object: "group:eng" }
  - { user: "group:eng#member", relation: viewer, object: "document:plan" }
  - { user: "user:cat", relation: viewer, object: "document:plan", condition: { name: weekday } }
tests:
  - name: viewers
    tuples:
      - { user: "user:bob", relation: owner, object: "document:memo" }
    check:
      - { user: "user:ann", object: "document:plan", context: { day: 1 }, assertions: { owner: true, viewer: true } }
      - { user: "user:cat", object: "document:plan", context: { day: 7 }, assertions: { viewer: false } }
    list_objects:
      - { user: "user:bob", type: document, assertions: { viewer: ["document:memo", "document:plan"] } }
    list_users:
      - object: "document:plan"
        user_filter: [{ type: user }]
        context: { day: 1 }
        assertions: { viewer: { users: ["user:ann", "user:bob", "user:cat"] } }
