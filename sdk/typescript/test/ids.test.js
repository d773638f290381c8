import assert from "node:assert/strict";
import { test } from "node:test";
import { objectRef, parseObjectRef } from "Portcullis-SDK";

test("IDs are escaped reversibly", () => {
  for (const [id, escaped] of [
    ["a/b|c=d+e-f_g.h@i:j", "a/b|c=d+e-f_g.h@i:j"],
    ["Domain Users", "Domain%20Users"],
    ["CORP\\ops", "CORP%5Cops"],
    ["o'brien@x.org", "o%27brien@x.org"],
    ["x%3Ay", "x%253Ay"],
    ["*", "%2A"],
    ["eng#member", "eng%23member"],
    ["Zoë\0\n", "Zo%C3%AB%00%0A"],
    ["\ufeff😀", "%EF%BB%BF%F0%9F%98%80"],
    [`~${"ab".repeat(20)}`, `%7E${"ab".repeat(20)}`],
  ]) {
    assert.equal(objectRef("acme/user", id), `acme/user:${escaped}`);
    assert.deepEqual(parseObjectRef(`acme/user:${escaped}`), { type: "acme/user", id });
  }
  assert.deepEqual([objectRef("user", 0), objectRef("user", 2n ** 60n)], ["user:0", "user:1152921504606846976"]);
  assert.equal(parseObjectRef(`user:~${"ab".repeat(20)}`).id, `~${"ab".repeat(20)}`);
});

test("a value that is not an ID or a type is rejected", () => {
  for (const id of ["", undefined, null, {}, ["a"], NaN, 1.5, 2 ** 53, "\ud800", " ".repeat(342)]) {
    assert.throws(() => objectRef("user", id), { kind: "usage" });
  }
  for (const type of ["", "User", "user:a", "a#b", "a/", undefined]) {
    assert.throws(() => objectRef(type, "a"), { kind: "usage" });
  }
});

test("an object has one spelling", () => {
  for (const id of ["", "*", "a#member", "%", "a%2", "%5c", "%41", "%C3", "%FF", "%20 ", "é", "a\n"]) {
    assert.throws(() => parseObjectRef(`user:${id}`), { kind: "usage" }, id);
  }
});
