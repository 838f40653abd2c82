import CStreamDiffProtos
import StreamDiffCore

/// Sets the fields that release 0.9.0 must find in our messages during an upgrade.
///
/// That release takes a missing field for a missing feature. Without reporting an error, it then sends larger patches, or
/// stops reading from followers. The encoder of each message calls `announce` last. Review this file at each release, and
/// delete what the new former release does not read. Its decoders may read a field to recognize an unsupported peer.
package enum FormerRelease {
  /// The response metadata of a Sync call. Release 0.9.0 pushes no archive to a server without it.
  package static let sessionField: HeaderField = HeaderField("streamdiff-archive", "either")

  static func announce(in message: inout Streamdiff__V1__Hello) {
    if message.takes_deltas != 0 {
      message.takes_fine_deltas = 1
      message.takes_xxh3_signatures = 1
    }
    if message.takes_deltas != 0 || message.takes_patch != 0 {
      message.takes_long_lists = 1
      message.takes_word_frames = 1
      message.takes_deflate_frames = 1
    }
  }

  static func announce(in message: inout Streamdiff__V1__PullRequest) {
    message.takes_dense_frames = 1
    message.takes_long_lists = 1
    message.takes_word_frames = 1
    message.takes_deflate_frames = 1
    message.takes_held_pieces = 1
  }

  static func announce(in message: inout Streamdiff__V1__PeerHello) {
    message.reads_chunks = 1
    message.reads_patches = 1
    message.reads_dense_patches = 1
    message.reads_word_patches = 1
    message.supports_routing = 1
    message.supports_fleets = 1
  }

  static func announce(in message: inout Streamdiff__V1__PatchRequest) {
    message.abilities = RootPatch.allFeatures
  }

  /// The member must not pass the patch on to a receiver that lacks a feature.
  static func announce(in message: inout Streamdiff__V1__PatchReply) { message.needs = RootPatch.allFeatures }

  /// Otherwise release 0.9.0 leaves the copies of reports and the orders out of its answer.
  static func announce(in message: inout Streamdiff__V1__CollectRequest) { message.with_copies = 1 }

  /// Otherwise release 0.9.0 refuses `--batch`.
  static func announce(in message: inout Streamdiff__V1__RolloutSummary) { message.takes_batches = 1 }

  /// Otherwise release 0.9.0 warns that a fix has no bake.
  static func announce(in message: inout Streamdiff__V1__VersionLog) {
    if message.rollout != nil { message.bakes_fixes = 1 }
  }
}
