import StreamDiffCore

/// The size of a keyspace for people: the files and links of a directory, or the entries of a plain keyspace.
struct EntryCount: CustomStringConvertible {
  private enum Unit: CaseIterable { case files, stored, entries }

  private var number: Int
  private let unit: Unit

  /// - Parameter files: `nil` if the server has not counted them. A directory is then described by what it stores.
  init(_ kind: KeyspaceKind?, entries: Int, files: Int?) {
    number = files ?? entries
    unit = files != nil ? .files : kind == .directory ? .stored : .entries
  }

  init(_ number: Int, areFiles: Bool) { self.init(nil, entries: number, files: areFiles ? number : nil) }

  var description: String {
    switch unit {
    case .files: "\(number) \(number == 1 ? "file" : "files")"
    case .stored: "\(number) \(number == 1 ? "record" : "records and pieces")"
    case .entries: "\(number) \(number == 1 ? "entry" : "entries")"
    }
  }

  /// For a column that is headed FILES or ENTRIES.
  var cell: String { unit == .stored ? description : "\(number)" }

  /// Adds up the counts of each unit: "792 files, 5 entries".
  static func total(of counts: [EntryCount]) -> String {
    let totals = Unit.allCases.compactMap { unit -> String? in
      guard var total = counts.first(where: { $0.unit == unit }) else { return nil }
      total.number = counts.reduce(0) { $0 &+ ($1.unit == unit ? $1.number : 0) }
      return total.description
    }
    return totals.isEmpty ? "-" : totals.joined(separator: ", ")
  }
}
