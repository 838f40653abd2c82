package import StreamDiffCore
package import StreamDiffSession

/// Has the tree and the records of other content, and adds something to it, such as the values.
package protocol ContentWrapper: SyncContent {
  associatedtype Content: SyncContent

  var content: Content { get }
}

extension ContentWrapper {
  package var tree: MerkleTree { content.tree }

  package func readRecords(
    from lower: [UInt8], to upper: [UInt8]?, limit: Int, into records: inout [DigestRecord]
  ) throws {
    try content.readRecords(from: lower, to: upper, limit: limit, into: &records)
  }
}
