import StreamDiffCore

/// What the last round of a continuous push has left in the keyspace, if that round was complete.
///
/// Only a change of the source starts another write, so that a timer does not undo what an operator has reverted.
struct PushedRound: Sendable {
  let sourceRoot: Digest
  /// `nil` unless the keyspace numbers its own versions. The keyspaces of a repository share their numbers.
  let version: UInt64?
  /// Whether a later round has found the same source, and has therefore only compared.
  var isRepeated = false
}
