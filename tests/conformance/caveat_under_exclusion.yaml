# An exclusion with conditional sides: what is taken away may be taken away only perhaps.
---
schema: |
  definition user {}

  definition document {
    relation reader: user | user with if_left
    relation banned: user | user with if_right
    permission view = reader - banned
    permission twice = reader - (reader - banned)
  }

  caveat if_left(left bool) {
    left
  }

  caveat if_right(right bool) {
    right
  }
relationships: |
  document:plan#reader@user:alice
  document:plan#banned@user:alice[if_right]
  document:plan#reader@user:bob[if_left]
  document:plan#banned@user:bob
  document:plan#reader@user:carol[if_left]
  document:plan#banned@user:carol[if_right]
  document:plan#banned@user:dave[if_right]
assertions:
  assertTrue:
    - 'document:plan#view@user:alice with {"right": false}'
    - 'document:plan#view@user:carol with {"left": true, "right": false}'
    - 'document:plan#twice@user:alice with {"right": true}'
    - 'document:plan#twice@user:bob with {"left": true}'
  assertCaveated:
    - document:plan#view@user:alice
    - document:plan#view@user:carol
    - 'document:plan#view@user:carol with {"left": true}'
    - document:plan#twice@user:alice
    - document:plan#twice@user:bob
  assertFalse:
    - 'document:plan#view@user:alice with {"right": true}'
    # Banned, whatever becomes of the rest.
    - document:plan#view@user:bob
    - 'document:plan#view@user:bob with {"left": true}'
    - 'document:plan#view@user:carol with {"right": true}'
    - 'document:plan#view@user:carol with {"left": false}'
    - document:plan#view@user:dave
    - 'document:plan#twice@user:alice with {"right": false}'
validation:
  document:plan#view:
    - "[user:alice[...]] is <document:plan#banned>/<document:plan#reader>"
    - "[user:carol[...]] is <document:plan#banned>/<document:plan#reader>"
