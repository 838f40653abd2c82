/// What a transfer is doing at one moment, and how far it has come with that.
///
/// A transfer counts the content that differs, before compression. A push does so even for a patch, whereas a pull
/// counts the bytes of the patch itself.
package struct ProgressReading: Equatable, Sendable {
  /// The raw values are what users read.
  package enum Activity: String, Sendable {
    case waitingForLock = "waiting for the lock"
    case waitingForPush = "waiting for another push"
    case reading
    case readingBase = "reading the base"
    case readingDestination = "reading the destination"
    case comparing
    case sending
    case sendingPatch = "sending a patch"
    case encodingPatch = "encoding a patch"
    case uploading
    case mergingLayers = "merging layers"
    case waitingForServer = "waiting for the server"
    case waitingForEncoder = "waiting for the server to encode a patch"
    case waitingForDecoder = "waiting for the server to apply the patch"
    case receiving
    case receivingPatch = "receiving a patch"
    case decodingPatch = "decoding a patch"
    case writing = "writing files"
    case syncing = "syncing files"
    case copyingBase = "copying the base"
    case preparingTree = "preparing the next tree"
    case removingTrees = "removing old trees"
    case checking
    /// Its reading counts machines instead of bytes.
    case waitingForMachines = "waiting for machines"
  }

  package var activity: Activity
  /// Bytes. It may pass `total` a little, because encoded operations are larger than their keys and values.
  package var done: UInt64
  /// Bytes; 0 if the total is unknown.
  package var total: UInt64
  package var isTotalEstimated: Bool
  /// Replaces the name of `waitingForMachines`.
  package var label: String?

  package init(_ activity: Activity, done: UInt64 = 0, of total: UInt64 = 0, isTotalEstimated: Bool = false) {
    (self.activity, self.done, self.total, self.isTotalEstimated) = (activity, done, total, isTotalEstimated)
  }
}
