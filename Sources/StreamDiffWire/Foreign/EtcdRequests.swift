import CStreamDiffProtos
package import NIOCore

/// One key of etcd, or the keys from `key` up to but excluding `end`.
package struct EtcdRange: Sendable {
  private let key: [UInt8]
  private let end: [UInt8]
  package var limit = 0
  /// Zero for the newest revision.
  package var revision: Int64 = 0

  package init(key: [UInt8]) {
    self.key = key
    end = []
  }

  /// - Parameter end: `nil` for no upper bound.
  package init(from start: [UInt8], to end: [UInt8]?) {
    key = start.isEmpty ? [0] : start
    self.end = end ?? [0]
  }

  package func encode() -> ByteBuffer {
    var buffer = ByteBuffer()
    ProtoCoding.encode(into: &buffer, Etcd__Range(), etcd__range__init, fill)
    return buffer
  }

  /// The request to watch these keys from now on.
  package func encodeWatch() -> ByteBuffer {
    var buffer = ByteBuffer()
    ProtoCoding.encode(into: &buffer, Etcd__WatchRequest(), etcd__watch_request__init) { message, arena in
      message.create = arena.message(etcd__range__init, fill)
    }
    return buffer
  }

  fileprivate func fill(_ message: inout Etcd__Range, _ arena: inout MessageArena) {
    message.key = arena.bytes(key)
    message.end = arena.bytes(end)
    message.limit = Int64(limit)
    message.revision = revision
  }
}

/// Steps that etcd runs atomically if all conditions hold.
package struct EtcdTransaction: Sendable {
  package enum Condition: Sendable {
    /// An absent key has revision zero.
    case modified([UInt8], at: Int64)
    case holds([UInt8], value: [UInt8])
    case hasNoLease([UInt8])
  }

  package enum Step: Sendable {
    case read(EtcdRange)
    case put([UInt8], value: [UInt8])
    case delete(EtcdRange)
  }

  package var conditions: [Condition]
  package var steps: [Step]

  package init(if conditions: [Condition] = [], _ steps: [Step]) {
    self.conditions = conditions
    self.steps = steps
  }

  package var isReadOnly: Bool { steps.allSatisfy { if case .read = $0 { true } else { false } } }
  package var hasPut: Bool { steps.contains { if case .put = $0 { true } else { false } } }

  package func encode() -> ByteBuffer {
    var buffer = ByteBuffer()
    ProtoCoding.encode(into: &buffer, Etcd__Txn(), etcd__txn__init) { message, arena in
      message.n_conditions = conditions.count
      message.conditions = arena.messages(conditions, etcd__compare__init, Self.fillCondition)
      message.n_steps = steps.count
      message.steps = arena.messages(steps, etcd__step__init, Self.fillStep)
    }
    return buffer
  }

  private static func fillCondition(
    _ message: inout Etcd__Compare, _ condition: Condition, _ arena: inout MessageArena
  ) {
    switch condition {
    case .modified(let key, let revision):
      message.target = 2
      message.key = arena.bytes(key)
      message.operand_case = ETCD__COMPARE__OPERAND_MOD_REVISION
      message.mod_revision = revision
    case .holds(let key, let value):
      message.target = 3
      message.key = arena.bytes(key)
      message.operand_case = ETCD__COMPARE__OPERAND_VALUE
      message.value = arena.bytes(value)
    case .hasNoLease(let key):
      message.target = 4
      message.key = arena.bytes(key)
      message.operand_case = ETCD__COMPARE__OPERAND_LEASE
      message.lease = 0
    }
  }

  private static func fillStep(_ message: inout Etcd__Step, _ step: Step, _ arena: inout MessageArena) {
    switch step {
    case .read(let range): message.read = arena.message(etcd__range__init, range.fill)
    case .delete(let range): message.remove = arena.message(etcd__range__init, range.fill)
    case .put(let key, let value):
      message.put = arena.message(etcd__pair__init) { pair, arena in
        pair.first = arena.bytes(key)
        pair.second = arena.bytes(value)
      }
    }
  }
}

package enum EtcdAuthentication {
  package static func encode(user: String, password: String) -> ByteBuffer {
    var buffer = ByteBuffer()
    ProtoCoding.encode(into: &buffer, Etcd__Pair(), etcd__pair__init) { pair, arena in
      pair.first = arena.bytes(Array(user.utf8))
      pair.second = arena.bytes(Array(password.utf8))
    }
    return buffer
  }
}
