# refused: unknown parameter `least`
# What a relationship says for its caveat has to be about parameters.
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
  document:plan#viewer@user:alice[within:{"least":1}]
