/// Reads from the newest OPTIONS file of another program's RocksDB which tables its owner is going to write.
package enum ForeignOptions {
  private static let newestTableFormat: Int = 5
  private static let maximumBytes: Int = 16 << 20

  /// Refuses a database whose next flush would end a follower. It leaves a missing or unreadable file to the open. Blocks.
  package static func checkTables(of database: String, family: String) throws(StorageError) {
    let files = PosixFileSystem()
    let numbered = ((try? files.list(database)) ?? []).compactMap { name in
      name.hasPrefix("OPTIONS-")
        ? UInt64(name.dropFirst("OPTIONS-".count)).map { (number: $0, name: name) } : nil
    }
    guard let name = numbered.max(by: { $0.number < $1.number })?.name,
      let bytes = try? files.readFile("\(database)/\(name)", limit: maximumBytes),
      let fault = fault(in: String(decoding: bytes, as: UTF8.self), family: family)
    else { return }
    throw StorageError(.foreign, path: "\(database)/\(name)", fault)
  }

  private static func fault(in options: String, family: String) -> String? {
    let (start, end) = ("[TableOptions/", " \"\(family)\"]")
    let lines = options.split(whereSeparator: \.isNewline).map { $0.drop(while: \.isWhitespace) }
    guard let section = lines.firstIndex(where: { $0.hasPrefix(start) && $0.hasSuffix(end) }) else {
      return nil
    }
    let type = lines[section].dropFirst(start.count).dropLast(end.count)
    guard type == "BlockBasedTable" else {
      return
        "the owner writes tables of the type \(type); only block-based tables can be read, so push an NDJSON export"
    }
    let key = "format_version="
    let setting = lines[(section + 1)...].prefix { !$0.hasPrefix("[") }.first { $0.hasPrefix(key) }
    guard let format = setting.flatMap({ Int($0.dropFirst(key.count)) }), format > newestTableFormat else {
      return nil
    }
    return
      "the owner writes table format \(format), and this build reads format \(newestTableFormat), so following would end at "
      + "the next flush. Set format_version=\(newestTableFormat) in the owner's table options"
  }
}
