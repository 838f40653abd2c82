package import StreamDiffCore
import Synchronization

/// A version that a server retains besides the newest one. Its functions block.
package struct EarlierVersion: Sendable {
  let root: Digest
  let value: @Sendable (_ key: [UInt8]) throws -> [UInt8]?
  /// Computes the version's tree, which reading a value does not need.
  let open: @Sendable () throws -> LayeredSource.Base

  package init(
    root: Digest, value: @escaping @Sendable (_ key: [UInt8]) throws -> [UInt8]?,
    open: @escaping @Sendable () throws -> LayeredSource.Base
  ) {
    self.root = root
    self.value = value
    self.open = open
  }
}

/// Assembles a client's base from the present content and earlier versions, while the client names its files. Calls block.
final class RetainedBase: Sendable {
  private let present: LayeredSource.Base
  private let versions: [EarlierVersion]
  private let kind: KeyspaceKind
  private let search: Mutex<VersionSearch>

  init(
    _ search: VersionSearch, in versions: [EarlierVersion], beside present: LayeredSource.Base,
    kind: KeyspaceKind
  ) {
    self.search = Mutex(search)
    self.versions = versions
    self.present = present
    self.kind = kind
  }

  func answer(_ question: PatchQuestion) throws -> [UInt8] {
    let content = RootPatchContent(base: present) {}
    return try question.mark(where: { file in
      let key = DirectoryKey.record(file.path)
      guard DirectoryKey.isRecord(key) else { return false }
      func matches(_ record: [UInt8]?) -> Bool {
        record.flatMap { PatchFootprint.describe($0.span.bytes, at: file.path).fingerprint }
          == file.fingerprint
      }
      if try matches(content.value(of: key)) { return true }
      // A version that is damaged only costs its part of the patch.
      return search.withLock { $0.find(file.path) { (try? matches(versions[$0].value(key))) == true } }
    })
  }

  func makeDecoder(for offer: PatchOffer, leadingTo root: Digest, hooks: PushPatchHooks, meter: SyncMeter)
    throws
    -> PushPatchDecoder
  {
    let search = search.withLock { $0 }
    var start: LayeredSource?
    if kind == .plain {
      start = LayeredSource(try versions[search.likeliest].open())
    } else if !search.found.isEmpty {
      start = try LayeredSource(
        present, taking: search.found.map { ($1, try versions[$0].open()) }, in: hooks.spool)
    }
    return PushPatchDecoder(
      for: offer, base: present, startingAt: start, kind: kind, leadingTo: root,
      isPartial: kind == .directory, hooks: hooks, meter: meter)
  }
}
