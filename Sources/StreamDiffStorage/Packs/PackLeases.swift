import Synchronization

/// Tells when no reader is left that can know a place in a pack.
///
/// The generation rises after each batch. A reader takes its lease before it reads, so it sees at least that generation. A fixed
/// view also has an upper bound: it cannot name a pack that was created after it opened.
final class PackLeases: Sendable {
  final class Lease: Sendable {
    private let leases: PackLeases
    private let reader: Reader

    fileprivate init(_ leases: PackLeases, _ reader: Reader) {
      self.leases = leases
      self.reader = reader
    }

    deinit { leases.release(reader) }

    /// A lease of the same generation that holds no pack above `lastPack`.
    func bounded(by lastPack: UInt32) -> Lease {
      leases.take { _ in Reader(generation: reader.generation, lastPack: lastPack) }
    }
  }

  fileprivate struct Reader: Hashable {
    let generation: UInt64
    let lastPack: UInt32
  }

  private struct Retirement {
    /// The first generation in which no record names the pack.
    let generation: UInt64
    /// Whether its live pieces were copied, so that they take their space twice until it is removed.
    let wasRewritten: Bool
  }

  private struct State {
    var generation: UInt64 = 0
    var readers: [Reader: Int] = [:]
    var retired: [UInt32: Retirement] = [:]

    func holders(of pack: UInt32, _ retirement: Retirement) -> [Reader] {
      readers.keys.filter { $0.generation < retirement.generation && pack <= $0.lastPack }
    }
  }

  private let state: Mutex<State> = Mutex(State())

  var generation: UInt64 { state.withLock { $0.generation } }
  var retired: Set<UInt32> { state.withLock { Set($0.retired.keys) } }

  /// The retired packs that no reader can need.
  var removable: [UInt32] {
    state.withLock { state in state.retired.filter { state.holders(of: $0, $1).isEmpty }.keys.sorted() }
  }

  /// The highest pack that a slow reader can name; 0 without one. A reader is slow if it still holds a rewritten pack.
  var lastPackOfSlowReaders: UInt32 {
    state.withLock { state in
      state.retired.filter(\.value.wasRewritten).flatMap { state.holders(of: $0, $1) }.map(\.lastPack).max()
        ?? 0
    }
  }

  func take() -> Lease { take { Reader(generation: $0, lastPack: .max) } }

  func advance() { state.withLock { $0.generation += 1 } }

  func retire(_ packs: [UInt32], from generation: UInt64, wasRewritten: Bool) {
    state.withLock { state in
      for pack in packs {
        state.retired[pack] = Retirement(generation: generation, wasRewritten: wasRewritten)
      }
    }
  }

  func forget(_ pack: UInt32) { state.withLock { $0.retired[pack] = nil } }

  private func take(_ make: (_ generation: UInt64) -> Reader) -> Lease {
    let reader = state.withLock { state in
      let reader = make(state.generation)
      state.readers[reader, default: 0] += 1
      return reader
    }
    return Lease(self, reader)
  }

  private func release(_ reader: Reader) {
    state.withLock { state in
      let remaining: Int = state.readers[reader, default: 1] - 1
      state.readers[reader] = remaining > 0 ? remaining : nil
    }
  }
}
