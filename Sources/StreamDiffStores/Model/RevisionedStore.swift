/// A store that knows the revision at which each key was last written.
package protocol RevisionedStore: Sendable {
  /// Whether one of the keys exists and was last written at or before `revision`.
  func holdsAny(of keys: [[UInt8]], unchangedSince revision: UInt64) async throws -> Bool
}
