import StreamDiffCore

/// Content whose reads fail once `check` throws.
struct InterruptibleContent: SyncSource {
  let content: ReplicaContent
  let check: @Sendable () throws -> Void

  var index: LogIndex { content.index }
  var tree: MerkleTree { content.tree }

  func readRecords(from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord])
    throws
  {
    try check()
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }

  func readValues(of keys: [[UInt8]], _ visit: (_ index: Int, _ value: RawSpan) throws -> Void) throws {
    try check()
    try content.readValues(of: keys, visit)
  }
}
