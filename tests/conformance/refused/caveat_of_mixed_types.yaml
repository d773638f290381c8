# refused: `+` is not defined for int and string
# Expressions are checked for types when the schema is written.
---
schema: |
  definition user {}

  definition document {
    relation viewer: user with limit
  }

  caveat limit(amount int, most string) {
    amount + most == 5
  }
