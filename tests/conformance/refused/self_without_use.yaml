# refused: `self` is not enabled
# `self` needs `use self`: nothing else may be called so in an expression.
---
schema: |
  definition user {
    relation friend: user
    permission see = friend + self
  }
