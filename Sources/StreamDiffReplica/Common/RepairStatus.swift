package import StreamDiffCore
import StreamDiffStorage
import Synchronization

/// Why a member has withdrawn.
package enum WithdrawalCause: String, Sendable {
  /// It cannot read some bytes. The rest of its state is right, so it may serve again.
  case unreadable
  /// Its root differs from the one that its group has agreed on.
  case diverged
  case leftBehind = "behind"
  /// Its state is incomplete, or nothing shows that it is right.
  case unknown

  var condition: StateRecord.Condition { self == .leftBehind ? .leftBehind : .damaged }
}

/// Why a halted replica has to be opened again.
package enum Reopening: Sendable {
  /// The entry at which it has halted can be applied now.
  case replay
  /// See `StuckKeyspace`.
  case drop(KeyspaceRecord)
}

/// What the replica's workers and services know about its damage, and about the other copies of its state.
package final class RepairStatus: Sendable {
  enum Damage: Hashable, Sendable {
    case none
    /// The state has had damage, and no pass has read all of it since.
    case suspected
    case found(StorageError)
  }

  private struct State {
    var damage: Damage = .none
    var cause: WithdrawalCause?
    var reopening: Reopening?
  }

  private let state: Mutex<State> = Mutex(State())
  private let hasDamage: Atomic<Bool> = Atomic(false)
  private let copies: Atomic<UInt8> = Atomic(OtherCopies.unknown.rawValue)

  /// Cheap enough for every step of the node.
  var damage: Damage {
    get { hasDamage.load(ordering: .acquiring) ? state.withLock { $0.damage } : .none }
    set {
      state.withLock { $0.damage = newValue }
      hasDamage.store(newValue != .none, ordering: .releasing)
    }
  }

  package internal(set) var otherCopies: OtherCopies {
    get { OtherCopies(rawValue: copies.load(ordering: .relaxed)) ?? .unknown }
    set { copies.store(newValue.rawValue, ordering: .relaxed) }
  }

  /// Whether no other member is known to be whole. The replica then treats damage as a single server does.
  package var isLastCopy: Bool { otherCopies != .whole }

  /// `nil` while the replica serves.
  package internal(set) var cause: WithdrawalCause? {
    get { state.withLock { $0.cause } }
    set { state.withLock { $0.cause = newValue } }
  }

  package var reopening: Reopening? { state.withLock { $0.reopening } }

  /// - Returns: false if there is an earlier request, which stays.
  func request(_ reopening: Reopening) -> Bool {
    state.withLock { state in
      defer { state.reopening = state.reopening ?? reopening }
      return state.reopening == nil
    }
  }
}
