# All of a type intersected with some, with all, with all but some, and with nobody.
---
schema: |
  definition user {}

  definition document {
    relation public: user:*
    relation licensed: user | user:*
    relation banned: user
    permission some = public & licensed
    permission rest = (public - banned) & licensed
    permission every = public & (licensed - banned)
    permission none = public & nil
  }
relationships: |
  document:one#public@user:*
  document:one#licensed@user:alice
  document:one#licensed@user:bob
  document:one#banned@user:bob
  document:two#public@user:*
  document:two#licensed@user:*
  document:two#banned@user:bob
  document:six#licensed@user:alice
assertions:
  assertTrue:
    - document:one#some@user:alice
    - document:one#some@user:bob
    - document:one#rest@user:alice
    - document:two#some@user:carol
    - document:two#rest@user:carol
    - document:two#every@user:carol
  assertFalse:
    - document:one#some@user:carol
    - document:one#rest@user:bob
    - document:one#every@user:bob
    - document:one#every@user:carol
    - document:two#rest@user:bob
    - document:two#every@user:bob
    - document:two#none@user:carol
    - document:six#some@user:alice
validation:
  document:one#some:
    - "[user:alice] is <document:one#licensed>"
    - "[user:bob] is <document:one#licensed>"
  document:two#rest:
    - "[user:* - {user:bob}] is <document:two#public>/<document:two#licensed>"
  document:six#some: []
