/// Why a transfer compares instead of using a patch. The raw value travels in hellos, and labels the server's counter.
package enum PatchFallback: String, CaseIterable, Error, Sendable, CustomStringConvertible {
  case off
  case olderPeer = "older_peer"
  case unknownBase = "unknown_base"
  case otherFiles = "other_files"
  case lackingFiles = "lacking_files"
  case excludedKeys = "excluded_keys"
  case deadlines
  case smallGain = "small_gain"
  case slowEncoder = "slow_encoder"
  case busy
  case noSpace = "no_space"
  case failed

  /// A comparison that moves fewer bytes needs no explanation.
  package static let notableBytes: UInt64 = 1_000_000

  package var description: String {
    switch self {
    case .off: "patches are turned off, by --delta never or --patch-cache 0"
    case .olderPeer: "the other side runs an older release, which has no patch for this case"
    case .unknownBase: "the source has no patch from the old content here, and does not have that content"
    case .otherFiles: "the two sides have different old versions of some files"
    case .lackingFiles:
      "the stored patch needs the old version of a file that is excluded, edited or missing here"
    case .excludedKeys: "a patch cannot leave out the excluded keys of a plain keyspace"
    case .deadlines: "some keys expire, and a patch carries no deadlines"
    case .smallGain: "a patch would save little, or exceed the server's --patch-disk"
    case .slowEncoder: "waiting for the server to encode the patch would have taken longer"
    case .busy: "the server has too many patches to encode"
    case .noSpace: "there is too little disk space for the patch"
    case .failed: "the patch was damaged, or could not be encoded"
    }
  }
}
