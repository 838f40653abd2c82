/// The condition of a server, or of one row of its status. The page shows green, grey, amber or red.
package enum HealthLevel: String, Sendable { case ok, unknown, warning, critical }

/// A list in a server's status that clients can display without knowing the feature behind it.
package struct StatusTable: Hashable, Sendable {
  /// The name of the table whose rows have a `problem` and a `remedy`, critical ones first.
  package static let alarms = "alarms"
  /// The name of the table with the `keyspace` and the `lag_seconds` of each mirror's target.
  package static let mirrors: String = "mirrors"

  package let name: String
  package var rows: [StatusRow]

  package init(name: String, rows: [StatusRow]) {
    self.name = name
    self.rows = rows
  }
}

/// Named values, of which the first identifies the row.
///
/// Names are in snake case; those that end in `_bytes` or `_seconds` are displayed with units. A row with a field
/// `keyspace` is hidden from callers that may not read that keyspace.
package struct StatusRow: Hashable, Sendable {
  package enum Value: Hashable, Sendable {
    case text(String)
    case integer(UInt64)
    case number(Double)
    case flag(Bool)
    /// `null` in JSON.
    case unknown
  }

  package struct Field: Hashable, Sendable {
    package let name: String
    package let value: Value
  }

  package let health: HealthLevel
  package private(set) var fields: [Field]

  package init(_ health: HealthLevel, _ fields: KeyValuePairs<String, Value> = [:]) {
    self.health = health
    self.fields = fields.map { Field(name: $0.key, value: $0.value) }
  }

  package mutating func append(_ name: String, _ value: Value) {
    fields.append(Field(name: name, value: value))
  }

  /// The value of a text field; `nil` if the row has none of that name.
  package func text(_ name: String) -> String? {
    if case .text(let text) = fields.first(where: { $0.name == name })?.value { text } else { nil }
  }
}
