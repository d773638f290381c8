# refused: `place` is a permission of `document`, and an arrow can follow only relations
# An arrow has to follow a relation.
---
schema: |
  definition user {}

  definition folder {
    relation viewer: user
  }

  definition document {
    relation folder: folder
    permission place = folder
    permission view = place->viewer
  }
