/// Names a control record: replicated state that belongs to a feature rather than to a client.
public struct ControlKey: Hashable, Comparable, Sendable {
  public enum Kind: UInt8, CaseIterable, Sendable {
    case mirror = 1
    case migration = 2
    /// Without a keyspace, the drained zones. With one, a `DisguisedRecord`.
    case zones = 3
    /// The keys of former members. It needs `FeatureLevel.ledger`.
    case memberKeys = 4
  }

  public var kind: Kind
  /// `nil` for a record of the whole group. The keyspace need not exist.
  public var keyspace: KeyspaceName?

  public init(kind: Kind, keyspace: KeyspaceName? = nil) {
    self.kind = kind
    self.keyspace = keyspace
  }

  public static func < (left: Self, right: Self) -> Bool {
    (left.kind.rawValue, left.name) < (right.kind.rawValue, right.name)
  }

  private var name: String { keyspace?.description ?? "" }

  /// `kind u8 | keyspace, length u8 | bytes`
  fileprivate func encode() -> [UInt8] { [kind.rawValue, UInt8(name.utf8.count)] + Array(name.utf8) }

  fileprivate init?(from reader: inout LittleEndianReader) {
    guard let kind = reader.u8().flatMap(Kind.init), let length = reader.u8(),
      let text = reader.take(Int(length))
    else { return nil }
    self.kind = kind
    guard length > 0 else { return }
    guard let name = KeyspaceName(String(decoding: text, as: UTF8.self)) else { return nil }
    keyspace = name
  }
}

/// All control records of a state. Each feature encodes its own values.
///
/// The table is stored as one record. It is part of the group root and travels in repairs, but not in exports.
public struct ControlTable: Hashable, Sendable {
  package static let capacity = 256
  package static let valueBytes = 8 << 10

  private var values: [ControlKey: [UInt8]] = [:]

  public init() {}

  public var isEmpty: Bool { values.isEmpty }

  /// The caller checks `refusal(toStore:for:)` before it adds or enlarges a record.
  public subscript(key: ControlKey) -> [UInt8]? {
    get { values[key] }
    set { values[key] = newValue }
  }

  /// The records of one kind, sorted by keyspace.
  package func records(of kind: ControlKey.Kind) -> [(key: ControlKey, value: [UInt8])] {
    values.filter { $0.key.kind == kind }.sorted { $0.key < $1.key }
  }

  /// Why the table cannot hold this value; `nil` if it can.
  package func refusal(toStore value: [UInt8], for key: ControlKey) -> StateMachine.Refusal? {
    if value.count > Self.valueBytes {
      return .control("the \(key.kind) settings take more than \(Self.valueBytes) bytes: shorten them")
    }
    guard values[key] == nil, values.count >= Self.capacity else { return nil }
    return .control("a group has at most \(Self.capacity) mirrors and migrations: detach or finish one")
  }

  /// By ascending key: `key | value, length u32 LE | bytes`.
  package func encode() -> [UInt8] {
    values.sorted { $0.key < $1.key }.reduce(into: []) { bytes, record in
      bytes += record.key.encode()
      bytes.append(record.value, prefix: .u32)
    }
  }

  /// - Returns: `nil` unless `encode` produces exactly these bytes.
  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    while reader.remaining > 0 {
      guard let key = ControlKey(from: &reader), let value = reader.field(.u32) else { return nil }
      values[key] = value
    }
    guard encode() == bytes else { return nil }
  }
}

/// Sets a control record if it has the expected value. `nil` stands for an absent record; values are never empty.
public struct ControlUpdate: Hashable, Sendable {
  public var key: ControlKey
  public var expected: [UInt8]?
  public var value: [UInt8]?

  public init(key: ControlKey, expected: [UInt8]?, value: [UInt8]?) {
    precondition(expected != [] && value != [], "an empty value encodes an absent record")
    self.key = key
    self.expected = expected
    self.value = value
  }

  package func apply(to table: inout ControlTable) -> StateMachine.Outcome {
    guard table[key] == expected else { return .refused(.controlChanged) }
    if let value, let refusal = table.refusal(toStore: value, for: key) { return .refused(refusal) }
    table[key] = value
    return .none
  }

  /// `key | expected, length u32 LE | bytes | value, length u32 LE | bytes`
  func encode() -> [UInt8] {
    [expected, value].reduce(into: key.encode()) { $0.append($1 ?? [], prefix: .u32) }
  }

  init?(decoding bytes: ArraySlice<UInt8>) {
    var reader = LittleEndianReader(bytes)
    guard let key = ControlKey(from: &reader), let expected = reader.field(.u32),
      let value = reader.field(.u32), reader.remaining == 0
    else { return nil }
    self.init(key: key, expected: expected.isEmpty ? nil : expected, value: value.isEmpty ? nil : value)
  }
}

extension StateTransaction {
  package func control(_ key: ControlKey) -> [UInt8]? { controls[key] }

  package mutating func setControl(_ value: [UInt8]?, for key: ControlKey) {
    if controls[key] != value { controls[key] = value }
  }
}
