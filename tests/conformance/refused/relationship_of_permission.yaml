# refused: `document#view` is a permission, not a relation
# What is computed cannot be stored.
---
schema: |
  definition user {}

  definition document {
    relation viewer: user
    permission view = viewer
  }
relationships: |
  document:plan#view@user:alice
