import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Knows the open views of one process's state, including the replica's own, and which packs existed when each was opened.
final class OpenViews: Sendable {
  private let packs = Mutex<[ObjectIdentifier: [String]]>([:])

  /// For each open view, the packs that it may hold.
  var packsAtOpening: [[String]] { packs.withLock { Array($0.values) } }

  /// Opens a state with packs, and watches its views.
  func open(_ path: String, on disk: VirtualDisk) throws(StorageError) -> StateStore {
    let watched = Engine(base: try disk.engine(path), disk: disk, views: self)
    return try StateStore.open(on: PackWorkload.engine(over: watched, on: disk))
  }

  private final class Engine: StateEngine {
    private let base: MemoryEngine
    private let disk: VirtualDisk
    private let views: OpenViews

    init(base: MemoryEngine, disk: VirtualDisk, views: OpenViews) {
      (self.base, self.disk, self.views) = (base, disk, views)
    }

    var path: String { base.path }
    var latest: any EngineReads { base.latest }
    var cached: any EngineReads { base.cached }
    func readView() -> any EngineReads { View(base.readView(), packs: disk.packs(in: path), in: views) }
    func makeBatch() -> any EngineBatch { base.makeBatch() }
    func write(_ batch: any EngineBatch, _ point: ChangePoint) throws(StorageError) {
      try base.write(batch, point)
    }
    func flush(_ point: SyncPoint) throws(StorageError) { try base.flush(point) }
    func startCompaction() {}
    func checkBackground() {}
  }

  private final class View: EngineReads {
    private let base: any EngineReads
    private let views: OpenViews

    init(_ base: any EngineReads, packs: [String], in views: OpenViews) {
      (self.base, self.views) = (base, views)
      views.packs.withLock { $0[ObjectIdentifier(self)] = packs }
    }

    deinit {
      let id = ObjectIdentifier(self)
      views.packs.withLock { $0[id] = nil }
    }

    var path: String { base.path }
    func iterator(below upper: [UInt8]?) -> any EngineIterator { base.iterator(below: upper) }

    func read(
      _ key: UnsafeRawBufferPointer, _ body: (UnsafeRawBufferPointer) throws(StorageError) -> Void
    ) throws(StorageError) -> Bool {
      try base.read(key, body)
    }
  }
}
