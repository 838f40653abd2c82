import CStreamDiffProtos
import StreamDiffCore

extension StatusTable {
  init(_ message: Streamdiff__V1__StatusTable) throws(WireError) {
    var rows: [StatusRow] = []
    for index in 0..<message.n_rows { rows.append(try StatusRow(message.rows[index]!.pointee)) }
    self.init(name: try ProtoCoding.string(message.name, "name"), rows: rows)
  }

  func fill(_ message: inout Streamdiff__V1__StatusTable, _ arena: inout MessageArena) {
    message.name = arena.string(name)
    message.n_rows = rows.count
    message.rows = arena.messages(rows, streamdiff__v1__status_row__init) { $1.fill(&$0, &$2) }
  }
}

extension StatusRow {
  fileprivate init(_ message: Streamdiff__V1__StatusRow) throws(WireError) {
    let health = try ProtoCoding.string(message.health, "health")
    self.init(HealthLevel(rawValue: health) ?? .unknown)
    for index in 0..<message.n_fields {
      let field = message.fields[index]!.pointee
      let value: Value
      switch field.value_case {
      case STREAMDIFF__V1__STATUS_FIELD__VALUE_TEXT: value = .text(try ProtoCoding.string(field.text, "text"))
      case STREAMDIFF__V1__STATUS_FIELD__VALUE_INTEGER: value = .integer(field.integer)
      case STREAMDIFF__V1__STATUS_FIELD__VALUE_NUMBER where field.number.isFinite:
        value = .number(field.number)
      case STREAMDIFF__V1__STATUS_FIELD__VALUE_FLAG: value = .flag(field.flag != 0)
      default: value = .unknown
      }
      append(try ProtoCoding.string(field.name, "name"), value)
    }
  }

  fileprivate func fill(_ message: inout Streamdiff__V1__StatusRow, _ arena: inout MessageArena) {
    message.health = arena.string(health.rawValue)
    message.n_fields = fields.count
    message.fields = arena.messages(fields, streamdiff__v1__status_field__init) { message, field, arena in
      message.name = arena.string(field.name)
      switch field.value {
      case .text(let text):
        message.value_case = STREAMDIFF__V1__STATUS_FIELD__VALUE_TEXT
        message.text = arena.string(text)
      case .integer(let integer):
        message.value_case = STREAMDIFF__V1__STATUS_FIELD__VALUE_INTEGER
        message.integer = integer
      case .number(let number):
        message.value_case = STREAMDIFF__V1__STATUS_FIELD__VALUE_NUMBER
        message.number = number
      case .flag(let flag):
        message.value_case = STREAMDIFF__V1__STATUS_FIELD__VALUE_FLAG
        message.flag = flag ? 1 : 0
      case .unknown: break
      }
    }
  }
}
