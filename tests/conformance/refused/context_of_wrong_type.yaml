# refused: parameter `most` has type int, but the value is `"many"`
# What a relationship says for its caveat has to be of the types of the parameters.
---
schema: |
  definition user {}

  definition document {
    relation viewer: user with within
  }

  caveat within(amount int, most int) {
    amount <= most
  }
relationships: |
  document:plan#viewer@user:alice[within:{"most":"many"}]
