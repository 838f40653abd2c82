import StreamDiffCore
import StreamDiffService

extension EntryPoints {
  static let signatureBases = [
    // The content of a question, which gets a valid checksum.
    EntryPoint("base-question", seeds: { [SignedFile.firstQuestion, SignedFile.secondQuestion] }) {
      input, seen in
      seen.note(count: try SignedFile.answer(input).count)
    },
    EntryPoint("base-listing", seeds: { [(try? SignedFile.answer(SignedFile.firstQuestion)) ?? []] }) {
      input, seen in
      seen.note(count: try SignedFile.question(listing: input).encoded.count)
    },
    EntryPoint("base-answer", seeds: { [(try? SignedFile.answer(SignedFile.secondQuestion)) ?? []] }) {
      input, seen in
      let question = try SignedFile.question(listing: SignedFile.answer(SignedFile.firstQuestion))
      let base = try SignatureBase(question, answer: input)
      try require(base.tree.root == SignedFile.old.tree.root, "a base has another root than its question")
      seen.note(count: base.tree.count)
    },
  ]
}

/// A file of one piece, beside an entry that is large enough for a list, and whose value nobody reads.
private struct SignedFile: SyncSource {
  static let old: SignedFile = SignedFile(piece: (UInt8(0)..<32).flatMap { SHA256.digest([$0]).bytes })
  static let firstQuestion: [UInt8] = old.tree.root.bytes
  /// The salt, no pieces, and the key of the file.
  static let secondQuestion: [UInt8] = firstQuestion + [1, 2, 3, 4, 5, 6, 7, 8, 0, 0, 2, 97, 0]
  private static let new: SignedFile = SignedFile(piece: [1])

  let tree: MerkleTree
  private let records: [DigestRecord]
  private let values: [[UInt8]: [UInt8]]

  private init(piece: [UInt8]) {
    let item = DirectoryRecord.Item(digest: SHA256.digest(piece), length: piece.count)
    let record = DirectoryRecord(
      mode: 0o644, content: .file(depth: 0, size: UInt64(piece.count), items: [item]))
    let entries: [([UInt8], [UInt8])] = [
      ([97, 0], record.encode()), (DirectoryKey.piece([97], item.digest), piece),
    ]
    var hash = SHA256()
    var records: [DigestRecord] = []
    for (key, value) in entries {
      let digest = EntryDigest.of(key: key, value: value, using: &hash)
      records.append(DigestRecord(key: key, digest: digest, valueBytes: value.count))
    }
    records.append(DigestRecord(key: [98, 0], digest: SHA256.digest([]), valueBytes: 1 << 20))
    var builder = MerkleTreeBuilder()
    for each in records { builder.append(key: each.key, digest: each.digest, valueBytes: each.valueBytes) }
    tree = builder.finish()
    self.records = records
    values = Dictionary(uniqueKeysWithValues: entries)
  }

  static func answer(_ question: [UInt8]) throws -> [UInt8] {
    let message = PackedWriter(bytes: question).compressed
    guard let signer = try BaseSigner(message, about: old, mayList: true) else { return [] }
    return try signer.lists + (0..<signer.signatureParts).flatMap { try signer.signatures(part: $0) }
  }

  static func question(listing: [UInt8]) throws -> SignatureBase.Question {
    try SignatureBase.Question(about: old.tree.root, listing: listing, for: new, excluding: .none)
  }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into found: inout [DigestRecord]) {
    let range = KeyRange(from: lower, to: upper)
    found += records.filter { range.contains($0.key) }.prefix(limit)
  }

  func readValues(of keys: [[UInt8]], _ visit: (Int, RawSpan) throws -> Void) throws {
    for (index, key) in keys.enumerated() {
      guard let value = values[key] else { throw Fallback.failed }
      try visit(index, value.span.bytes)
    }
  }
}
