import StreamDiffCore
import Synchronization

/// The earlier version against which a client patches, while the client names the paths to take from it. Calls block.
final class RetainedBase: Sendable {
  /// Bounds the memory of the paths.
  private static let maximumPathBytes: Int = 64 << 20

  private let present: LayeredSource.Base
  private let openVersion: PushPatchHooks.OpenVersion
  private let kind: KeyspaceKind
  private let named: Mutex<(paths: Set<[UInt8]>, bytes: Int)> = Mutex(([], 0))

  init(
    _ openVersion: @escaping PushPatchHooks.OpenVersion, beside present: LayeredSource.Base,
    kind: KeyspaceKind
  ) {
    self.openVersion = openVersion
    self.present = present
    self.kind = kind
  }

  func add(_ question: PatchQuestion) throws {
    try named.withLock { named in
      for file in question.files where named.paths.insert(file.path).inserted {
        named.bytes += file.path.count
      }
      guard named.paths.count <= VersionPatchScope.maximumPaths, named.bytes <= Self.maximumPathBytes,
        !question.files.contains(where: { $0.path.contains(0) })
      else { throw RootPatchError("it takes too many paths from an earlier version, or invalid ones") }
    }
  }

  func makeDecoder(for offer: PatchOffer, leadingTo root: Digest, hooks: PushPatchHooks) throws
    -> PushPatchDecoder
  {
    let version = try openVersion()
    let start =
      kind == .plain
      ? LayeredSource(version)
      : try LayeredSource(present, taking: named.withLock(\.paths), from: version, in: hooks.spool)
    return PushPatchDecoder(
      for: offer, base: present, startingAt: start, kind: kind, leadingTo: root,
      isPartial: kind == .directory, hooks: hooks)
  }
}
