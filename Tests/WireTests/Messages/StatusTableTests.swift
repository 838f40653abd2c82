import NIOCore
import StreamDiffCore
import StreamDiffWire
import Testing

struct StatusTableTests {
  @Test("zero, false and empty values stay distinct from unknown ones", arguments: [1, 2000])
  func roundTrip(rows: Int) throws {
    let row = StatusRow(
      .warning,
      [
        "name": .text(""), "count": .integer(0), "lag": .number(-0.5), "done": .flag(false),
        "error": .unknown,
      ])
    var status = StatusResponse()
    status.tables = [
      StatusTable(name: "jobs", rows: Array(repeating: row, count: rows)),
      StatusTable(name: "none", rows: []),
    ]
    #expect(try StatusResponse(decoding: status.encode()).tables == status.tables)
  }
}
