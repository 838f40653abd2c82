import Synchronization

/// Tells when no reader is left that can know a place in a pack.
///
/// The generation rises after each batch. A reader takes its lease before it reads, so it sees at least that generation.
final class PackLeases: Sendable {
  final class Lease: Sendable {
    private let leases: PackLeases
    private let generation: UInt64

    fileprivate init(_ leases: PackLeases, generation: UInt64) {
      self.leases = leases
      self.generation = generation
    }

    deinit { leases.release(generation) }
  }

  private struct State {
    var generation: UInt64 = 0
    var readers: [UInt64: Int] = [:]
    /// For each pack that no record names any more, the first generation without such a record.
    var retired: [UInt32: UInt64] = [:]
  }

  private let state: Mutex<State> = Mutex(State())

  var generation: UInt64 { state.withLock { $0.generation } }
  var retired: Set<UInt32> { state.withLock { Set($0.retired.keys) } }

  /// The retired packs that no reader can need.
  var removable: [UInt32] {
    state.withLock { state in
      let oldest: UInt64 = state.readers.keys.min() ?? .max
      return state.retired.filter { $0.value <= oldest }.keys.sorted()
    }
  }

  func take() -> Lease {
    let generation: UInt64 = state.withLock { state in
      state.readers[state.generation, default: 0] += 1
      return state.generation
    }
    return Lease(self, generation: generation)
  }

  func advance() { state.withLock { $0.generation += 1 } }

  func retire(_ packs: [UInt32], from generation: UInt64) {
    state.withLock { state in
      for pack in packs { state.retired[pack] = generation }
    }
  }

  func forget(_ pack: UInt32) { state.withLock { $0.retired[pack] = nil } }

  private func release(_ generation: UInt64) {
    state.withLock { state in
      let remaining: Int = state.readers[generation, default: 1] - 1
      state.readers[generation] = remaining > 0 ? remaining : nil
    }
  }
}
