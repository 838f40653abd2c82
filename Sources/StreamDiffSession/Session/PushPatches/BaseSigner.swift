import StreamDiffCore

/// The server's answer to a `Hello.baseQuestion`, in parts. `SignatureBase` reads it, and streamdiff.proto has the format.
/// Calls block.
package struct BaseSigner: Sendable {
  /// A comparison finds a small change in a larger tree with fewer bytes than its list takes.
  static let maximumEntries: Int = 50_000
  /// The pieces in the lists of one answer, and the size of those with signatures. They bound the publisher's memory.
  static let maximumPieces: Int = 32 << 10
  static let maximumSignedBytes: Int = 96 << 20
  /// The signatures of a base that is so many times as large as the new content cost more than they save.
  private static let maximumBaseRatio: Int = 8

  /// The part of the answer that precedes the signatures.
  package private(set) var lists: [UInt8] = []
  private let content: RootPatchContent
  private var salt: UInt64 = 0
  /// The keys of the pieces that get signatures.
  private var signed: [[UInt8]] = []

  /// Whether a version gets a list. A small one needs few round trips anyway.
  package static func lists(entries: Int, bytes: Int) -> Bool {
    entries <= maximumEntries && bytes >= 1 << 20
  }

  /// - Parameter mayList: `false` declines the first of the two questions.
  /// - Returns: `nil` if the question is about another root, or the publisher should compare.
  package init?(_ question: [UInt8], about source: any SyncSource, mayList: Bool) throws {
    var reader = try PackedReader(compressed: question)
    guard Self.lists(entries: source.tree.count, bytes: source.tree.bytes),
      try reader.digest() == source.tree.root
    else { return nil }
    content = RootPatchContent(source: source)
    var writer = PackedWriter()
    if reader.isAtEnd {
      guard mayList else { return nil }
      var previous: [UInt8] = []
      try content.forEachRecord(under: []) { record in
        guard DirectoryKey.isRecord(record.key) else { return }
        guard writer.bytes.count <= Limits.messageBytes else { throw Fallback.smallGain }
        writer.append(key: record.key, after: &previous)
        writer.append(record.digest.leadingWord >> 32, bytes: 4)
      }
    } else if try !describeFiles(&reader, to: &writer) {
      return nil
    }
    lists = writer.bytes
  }

  package var signatureParts: Int {
    (signed.count + RootPatchContent.keysPerRead - 1) / RootPatchContent.keysPerRead
  }

  package func signatures(part: Int) throws -> [UInt8] {
    var writer = PackedWriter()
    let keys = signed[(part * RootPatchContent.keysPerRead)...].prefix(RootPatchContent.keysPerRead)
    try content.readValues(Array(keys)) { BlockSignatures.sign($1, salt: salt, into: &writer) }
    return writer.bytes
  }

  /// - Returns: `false` if the files exceed a limit.
  private mutating func describeFiles(_ reader: inout PackedReader, to writer: inout PackedWriter) throws
    -> Bool
  {
    salt = try reader.integer(bytes: 8)
    let asked = try reader.number("number of pieces", atMost: Self.maximumPieces)
    var numbers: [UInt64: Int] = [:]
    for number in 0..<asked { numbers[try reader.integer(bytes: SignatureBase.nameBytes)] = number }
    var (key, listed, signedBytes) = ([UInt8](), 0, 0)
    var kept: Set<Int> = []
    while !reader.isAtEnd {
      let previous = key
      guard KeyOrder.precedes(previous, try reader.key(after: &key)), DirectoryKey.isRecord(key) else {
        return false
      }
      let file = try FileList(key, in: content)
      guard let head = try file?.head ?? content.value(of: key) else { return false }
      listed += file?.pieces.count ?? 0
      guard listed <= Self.maximumPieces, writer.bytes.count <= Limits.messageBytes else { return false }
      writer.append(head.count)
      writer.bytes += head
      writer.append(file.map { $0.pieces.count + 1 } ?? 0)
      guard let file else { continue }
      try file.pieces.forEach { _, piece in
        let name = SignatureBase.name(of: piece)
        if let number = numbers[name] {
          if number < asked { kept.insert(number) }
          return writer.append(number + 1)
        }
        numbers[name] = asked + signed.count
        signed.append(file.key(of: piece))
        signedBytes += piece.length
        writer.append(0)
        piece.digest.append(to: &writer.bytes)
        writer.append(piece.length)
      }
    }
    return signedBytes <= Self.maximumSignedBytes
      && signed.count <= Self.maximumBaseRatio * (asked - kept.count) + 128
  }
}
