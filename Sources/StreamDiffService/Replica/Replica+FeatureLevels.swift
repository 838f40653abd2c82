import StreamDiffCore
import StreamDiffReplica
import StreamDiffStorage

extension Replica {
  /// Commits a feature level unless the group has it. Call it on the leader before each use of a feature.
  /// - Throws: `MemberRefusal`, naming the members that do not support the level.
  func require(_ level: FeatureLevel) async throws {
    guard store.featureLevel < level else { return }
    try checkSupport(of: level)
    _ = try await propose(.featureLevel(level))
  }

  /// Throws as `require` would, but commits nothing.
  func checkSupport(of level: FeatureLevel) throws {
    guard store.featureLevel < level, let reason = obstacle(to: level) else { return }
    throw MemberRefusal(.unsafe, reason)
  }
}
