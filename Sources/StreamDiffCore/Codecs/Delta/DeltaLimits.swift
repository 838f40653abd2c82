/// Limits of deltas. They bound the memory of both sides, whatever the size of a file.
///
/// Content beyond a limit travels whole. Deltas cover about 800,000 changed files or 20 million pieces in a push, and
/// an eighth of that in a pull or a repair. They find content that has moved about 9 MB ahead or 20 MB back in its
/// file. Copies of unchanged files and renamed plain keys are not recognized.
package enum DeltaLimits {
  /// Bytes of operations that share one signature request.
  package static let batchBytes = 512 << 10
  /// Batches that wait for their signatures: the sender begins with few, and allows more while blocks match.
  static let pipelinedBatches = 4...32
  /// Batches whose values wait for fine signatures.
  package static let refinedBatches = 32
  /// Runs of blocks in one part of a request for fine signatures. A batch has at most 4,096 coarse blocks.
  static let refinedRuns = 8192
  /// Operations of a group, and parts of a signature request.
  package static let operations = 1024
  /// Bytes of an encoded group: one operation of full size, and the group's header.
  static let groupBytes = OperationEncoding.maximumBytes + 1024

  /// Dropped pieces of one file that serve as a base.
  package static let filePieces = RootPatchLimits.filePieces
  /// Pieces that one part of a request selects: about 6 GiB. Each takes four bytes, and the request must fit a message.
  package static let selectedPieces = 768 << 10
  /// Bytes that a receiver signs for one request. Even with the smallest blocks and longest hashes, the response fits a message.
  package static let signedBytes = 24 << 20
  /// Blocks in each of the two generations that a sender searches: together 32 to 64 MiB of a base.
  static let searchedBlocks = 128 << 10
  /// Memory in which a receiver remembers where signed blocks are. It covers the sender's window and pipeline.
  static let blockTableBytes = 8 << 20
}
