# A member of a group that is taken away from all, and groups whose members are all but some.
---
schema: |
  definition user {}

  definition group {
    relation member: user | group#member
  }

  definition document {
    relation public: user:*
    relation hidden_from: group#member
    relation shown_to: group#member
    permission view = public - hidden_from
    permission peek = public - (hidden_from - shown_to)
    permission only = (public & shown_to) - hidden_from
  }
relationships: |
  group:out#member@user:bob
  group:out#member@group:far#member
  group:far#member@user:carol
  group:in#member@user:carol
  group:in#member@user:dave
  document:plan#public@user:*
  document:plan#hidden_from@group:out#member
  document:plan#shown_to@group:in#member
assertions:
  assertTrue:
    - document:plan#view@user:alice
    - document:plan#view@user:dave
    - document:plan#peek@user:carol
    - document:plan#peek@user:alice
    - document:plan#only@user:dave
  assertFalse:
    - document:plan#view@user:bob
    - document:plan#view@user:carol
    - document:plan#peek@user:bob
    - document:plan#only@user:carol
    - document:plan#only@user:alice
validation:
  document:plan#view:
    - "[user:* - {user:bob, user:carol}] is <document:plan#public>"
  document:plan#only:
    - "[user:dave] is <group:in#member>"
