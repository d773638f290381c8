# A relationship that carries a condition and an end: both have to hold.
---
schema: |
  use expiration

  definition user {}

  definition document {
    relation viewer: user with at_office and expiration | user with at_office
    relation banned: user with at_office and expiration
    permission view = viewer - banned
  }

  caveat at_office(office string, wanted string) {
    office == wanted
  }
relationships: |
  document:plan#viewer@user:alice[at_office:{"wanted":"ham"}][expiration:2304-01-01T00:00:00Z]
  document:plan#viewer@user:bob[at_office:{"wanted":"ham"}][expiration:2024-01-01T00:00:00Z]
  document:plan#viewer@user:carol[at_office:{"wanted":"ham"}]
  document:plan#banned@user:carol[at_office][expiration:2024-01-01T00:00:00Z]
  document:plan#viewer@user:dave[at_office:{"office":"ham","wanted":"ham"}]
  document:plan#banned@user:dave[at_office:{"wanted":"jam"}][expiration:2304-01-01T00:00:00Z]
assertions:
  assertTrue:
    - 'document:plan#view@user:alice with {"office": "ham"}'
    - 'document:plan#view@user:carol with {"office": "ham"}'
    - 'document:plan#view@user:dave with {"office": "ham"}'
  assertCaveated:
    - document:plan#view@user:alice
    - document:plan#view@user:carol
    - document:plan#view@user:dave
  assertFalse:
    - 'document:plan#view@user:alice with {"office": "jam"}'
    - 'document:plan#view@user:bob with {"office": "ham"}'
    - document:plan#view@user:bob
    - 'document:plan#view@user:dave with {"office": "jam"}'
validation:
  document:plan#view:
    - "[user:alice[...]] is <document:plan#viewer>"
    - "[user:carol[...]] is <document:plan#viewer>"
    - "[user:dave[...]] is <document:plan#banned>/<document:plan#viewer>"
