/// Why a transfer compares instead of using a patch. Summaries and JSON show `description`. Hellos and the server's counter
/// carry `label`, which several reasons may share.
package enum Fallback: Error, Hashable, Sendable, CustomStringConvertible {
  // The reasons that have a label of their own.
  case off
  case unsupported
  case unknownBase
  case otherFiles
  case lackingFiles
  case excludedKeys
  case deadlines
  case smallGain
  case slowEncoder
  case busy
  case noSpace
  case failed

  /// A patch had begun, and could not be encoded, decoded or written.
  case patchFailed(String)
  /// A patch had begun, and the disk could not hold it.
  case patchTookSpace(String)

  // A push has no base.
  case deltaNever
  case notFiles
  case noKnownBase
  case baseOverwritten
  case baseGone
  case baseUnresponsive
  case littleResemblance
  case costlyScan
  case baseUnreadable(String)

  // A push cannot use its base.
  case resumedPush
  case emptyKeyspace
  case emptySource
  case mostlyNew
  case staleBase(StaleBase)
  case sparedEntries
  case offerIgnored
  case patchInterrupted
  case patchRefused(String)

  // A patch has brought a large file that has an older version, and has saved nothing on it.
  case unlikeFile(String)
  case fileOfOtherVersion(String)

  /// The base of a push differs from the keyspace.
  package struct StaleBase: Hashable, Sendable, CustomStringConvertible {
    /// Why the push does not patch the files that match.
    package enum Obstacle: Hashable, Sendable {
      case fewMatches
      case offerIgnored
    }

    let base: Digest
    let keyspace: Digest?
    let isFiltered: Bool
    let obstacle: Obstacle?

    package var description: String {
      var text = "the base has root \(base), and the keyspace \(keyspace?.description ?? "none")"
      if isFiltered {
        text += "; the roots also differ if the keyspace holds paths that --exclude leaves out"
      }
      return switch obstacle {
      case nil: text
      case .fewMatches: "\(text); the keyspace has the base's version of hardly any changed file"
      case .offerIgnored:
        "\(text); the server takes no patch of the files that match, as with --delta never"
      }
    }
  }

  /// A comparison that moves fewer bytes needs no explanation.
  package static let notableBytes: UInt64 = 1_000_000

  /// One reason for each label.
  package static let labelled: [Fallback] = [
    .off, .unsupported, .unknownBase, .otherFiles, .lackingFiles, .excludedKeys, .deadlines, .smallGain,
    .slowEncoder, .busy, .noSpace, .failed,
  ]

  /// - Returns: `nil` for a label of a later release.
  package init?(label: String) {
    guard let known = Self.labelled.first(where: { $0.label == label }) else { return nil }
    self = known
  }

  package var label: String {
    switch self {
    case .off, .deltaNever: "off"
    case .unsupported, .offerIgnored: "older_peer"
    case .unknownBase, .notFiles, .noKnownBase, .baseOverwritten, .baseGone, .baseUnresponsive,
      .baseUnreadable,
      .resumedPush, .emptyKeyspace, .staleBase:
      "unknown_base"
    case .otherFiles, .fileOfOtherVersion: "other_files"
    case .lackingFiles: "lacking_files"
    case .excludedKeys, .sparedEntries: "excluded_keys"
    case .deadlines: "deadlines"
    case .smallGain, .littleResemblance, .costlyScan, .emptySource, .mostlyNew, .unlikeFile: "small_gain"
    case .slowEncoder: "slow_encoder"
    case .busy: "busy"
    case .noSpace, .patchTookSpace: "no_space"
    case .failed, .patchFailed, .patchInterrupted, .patchRefused: "failed"
    }
  }

  package var description: String {
    switch self {
    case .off: "patches are turned off, by --delta never or --patch-cache 0"
    case .unsupported: "the other side does not support a patch for this case"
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
    case .patchFailed(let detail), .patchTookSpace(let detail), .baseUnreadable(let detail): detail
    case .deltaNever: "patches are turned off by --delta never"
    case .notFiles: "records and exports travel as a patch only with `push --base`"
    case .noKnownBase: "no copy of the keyspace's content is known on this machine"
    case .baseOverwritten: "the last push came from the same path, and its content has been overwritten"
    case .baseGone: "the source of the last push is gone or unreadable"
    case .baseUnresponsive: "the source of the last push did not respond in time"
    case .littleResemblance: "too few of the changes resemble large files in the source of the last push"
    case .costlyScan: "reading the source of the last push would take longer than a patch saves"
    case .resumedPush: "it resumes an interrupted push"
    case .emptyKeyspace: "the keyspace is empty"
    case .emptySource: "the source is empty"
    case .mostlyNew: "most of the source is new"
    case .staleBase(let stale): stale.description
    case .sparedEntries: "the base has entries that this push leaves alone"
    case .offerIgnored: "the server takes no patch, as with --delta never"
    case .patchInterrupted: "the patch was interrupted"
    case .patchRefused(let reason): "the server reports: \(reason)"
    case .unlikeFile(let path):
      "\(path) has travelled whole, because it hardly resembles its old version in the base"
    case .fileOfOtherVersion(let path):
      "\(path) has travelled whole, because the base on this machine is not the channel's version, but a withdrawn one or that of another channel"
    }
  }
}
