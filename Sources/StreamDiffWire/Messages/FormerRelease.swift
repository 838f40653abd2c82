import CStreamDiffProtos
import StreamDiffCore

/// Sets the fields that release 0.10.0 must find in our messages during an upgrade.
///
/// That release takes a missing field for a missing feature. Without reporting an error, it then sends larger patches, or
/// none. The encoder of each message calls `announce` last. Review this file at each release, and delete what the new former
/// release does not read. Its decoders may read a field to recognize an unsupported peer.
enum FormerRelease {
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

  static func announce(in message: inout Streamdiff__V1__PatchRequest) {
    message.abilities = RootPatch.allFeatures
  }
}
