import StreamDiffCore

extension EntryPoints {
  /// The file `member-keys`, and the group's record of barred keys.
  static let memberKeys = EntryPoint("member-keys", seeds: { [[], Array(0..<64)] }) { input, seen in
    guard let keys = MemberKeys(decoding: input) else { return seen.note("malformed") }
    seen.note(count: input.count)
    try require(keys.encode() == input, "a list has two encodings")
  }

  /// A value in the reserved keyspace, which any writer can set through a member of release 0.6.0.
  static let tokenRecord = EntryPoint(
    "token-record", shape: .lines,
    dictionary: ["deny", "reader ", "operator ", "CN="].map { Array($0.utf8) },
    seeds: {
      let name = TokenName("token-web-5f0c29ab")!
      let rules = [
        TokenRule(revoking: name), TokenRule(granting: name, for: .deploying(.default)),
        TokenRule(revoking: TokenName(key: "member-2-*")!),
      ]
      return rules.map { rule in TokenRecord(rule, setup: 1, serial: 2) { _ in [3] }.bytes }
    }
  ) { input, seen in
    guard let record = TokenRecord(decoding: input) else { return seen.note("malformed") }
    seen.note(count: record.rule.description.count)
    let again = TokenRecord(record.rule, setup: record.setup, serial: record.serial, dates: record.dates) {
      _ in
      record.signature
    }
    try require(again.bytes == input, "a record has two encodings")
    let saved = TokenRecord.all(inFile: TokenRecord.file(of: [record]))
    try require(saved.records == [record], "saving changes the record")
    // A comment sends the line through the general parser.
    let rights = ["", " # x"].map { end in
      try? RolesFile(Array("\(record.rule)\(end)".utf8)).rights(of: record.rule.name.identity)
    }
    try require(rights[0] != nil && rights[0] == rights[1], "the parsers differ on \(record.rule)")
  }
}
