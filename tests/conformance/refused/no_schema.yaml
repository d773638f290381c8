# refused: the file has no schema
# A validation file needs a schema, or names one.
---
relationships: |
  document:plan#viewer@user:alice
