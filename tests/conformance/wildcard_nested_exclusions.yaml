# Exceptions to exceptions of what all of a type have.
---
schema: |
  definition user {}

  definition document {
    relation viewer: user:*
    relation banned: user | user:*
    relation pardoned: user | user:*
    relation revoked: user
    permission view = viewer - (banned - (pardoned - revoked))
  }
relationships: |
  document:one#viewer@user:*
  document:one#banned@user:bob
  document:one#banned@user:carol
  document:one#banned@user:dave
  document:one#pardoned@user:carol
  document:one#pardoned@user:dave
  document:one#revoked@user:dave
  document:two#viewer@user:*
  document:two#banned@user:*
  document:two#pardoned@user:carol
  document:six#viewer@user:*
  document:six#banned@user:*
  document:six#pardoned@user:*
  document:six#revoked@user:dave
assertions:
  assertTrue:
    - document:one#view@user:alice
    - document:one#view@user:carol
    - document:two#view@user:carol
    - document:six#view@user:alice
  assertFalse:
    - document:one#view@user:bob
    - document:one#view@user:dave
    - document:two#view@user:alice
    - document:six#view@user:dave
validation:
  document:one#view:
    - "[user:* - {user:bob, user:dave}] is <document:one#viewer>"
  document:two#view:
    - "[user:carol] is <document:two#pardoned>"
