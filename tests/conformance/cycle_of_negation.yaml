# A cycle through an exclusion does not affect answers that are decided before the cycle closes. Other answers are errors.
---
schema: |
  definition user {}

  definition folder {
    relation parent: folder
    relation viewer: user
    permission lone = viewer - parent->lone
  }
relationships: |
  folder:a1#parent@folder:a2
  folder:a2#parent@folder:a1
  folder:a2#viewer@user:bob
assertions:
  assertTrue:
    - folder:a2#lone@user:bob
  assertFalse:
    - folder:a1#lone@user:bob
