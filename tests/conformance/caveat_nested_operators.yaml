# A condition that stands within unions, intersections and exclusions at once.
---
schema: |
  definition user {}

  definition document {
    relation owner: user
    relation reader: user with at_level
    relation banned: user with on_day
    relation member: user
    permission view = (owner + (reader & member)) - (banned - owner)
    permission quiet = (reader - banned) & (member + owner)
  }

  caveat at_level(level int) {
    level > 2
  }

  caveat on_day(day string) {
    day == "sunday"
  }
relationships: |
  document:plan#owner@user:olga
  document:plan#banned@user:olga[on_day]
  document:plan#reader@user:alice[at_level]
  document:plan#banned@user:alice[on_day]
  document:plan#member@user:alice
  document:plan#reader@user:bob[at_level]
assertions:
  assertTrue:
    # An owner is never taken away, whatever the day.
    - document:plan#view@user:olga
    - 'document:plan#view@user:alice with {"level": 3, "day": "monday"}'
    - 'document:plan#quiet@user:alice with {"level": 3, "day": "monday"}'
  assertCaveated:
    - document:plan#view@user:alice
    - 'document:plan#view@user:alice with {"level": 3}'
    - 'document:plan#quiet@user:alice with {"day": "monday"}'
  assertFalse:
    - 'document:plan#view@user:alice with {"day": "sunday"}'
    - 'document:plan#view@user:alice with {"level": 2}'
    - document:plan#view@user:bob
    - 'document:plan#quiet@user:bob with {"level": 3, "day": "monday"}'
    - document:plan#quiet@user:olga
validation:
  document:plan#view:
    - "[user:olga] is <document:plan#owner>"
    - "[user:alice[...]] is <document:plan#banned>/<document:plan#member>/<document:plan#reader>"
