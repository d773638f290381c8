# refused: parameter `amount` has type int, but the value is `"many"`
# What an assertion says for a caveat has to be of the types of the parameters.
---
schema: |
  definition user {}

  definition document {
    relation viewer: user with within
  }

  caveat within(amount int) {
    amount <= 5
  }
relationships: |
  document:plan#viewer@user:alice[within]
assertions:
  assertFalse:
    - 'document:plan#viewer@user:alice with {"amount": "many"}'
