import Synchronization

/// The pieces that a receiver keeps during one round or one patch, because `RepeatedPieces` will name them again. They are
/// numbered from 0. The caller verifies what it reads by its digest. Calls block.
package final class HeldPieces: Sendable {
  /// Keeps bytes outside memory, and returns the function that reads them again. Both may block.
  package typealias Store = @Sendable ([UInt8]) throws -> Load
  package typealias Load = @Sendable () throws -> [UInt8]

  package static let maximumCount: Int = 128 << 10
  package static let maximumBytes: Int = 1 << 30

  private struct State {
    /// `nil` for a piece that could not be stored.
    var pieces: [Load?] = []
    var bytes: Int = 0
  }

  private let store: Store?
  private let memoryBytes: Int
  private let state: Mutex<State> = Mutex(State())

  /// - Parameter store: takes the pieces beyond the first `memoryBytes`.
  package init(store: Store? = nil, memoryBytes: Int = 4 << 20) {
    self.store = store
    self.memoryBytes = memoryBytes
  }

  package var count: Int { state.withLock { $0.pieces.count } }

  /// A lack of disk space is an error only when the piece is read.
  /// - Returns: `false` if the sender has exceeded a limit.
  package func append(_ piece: [UInt8]) -> Bool {
    state.withLock { state in
      state.bytes += piece.count
      guard piece.count <= FastCDC.maximum, state.pieces.count < Self.maximumCount,
        state.bytes <= Self.maximumBytes
      else { return false }
      if state.bytes <= memoryBytes {
        state.pieces.append { piece }
      } else {
        state.pieces.append(try? store?(piece))
      }
      return true
    }
  }

  /// - Returns: `nil` if there is no such piece, or it could not be stored.
  package func piece(_ number: Int) -> [UInt8]? {
    try? state.withLock { $0.pieces.indices.contains(number) ? $0.pieces[number] : nil }?()
  }
}
