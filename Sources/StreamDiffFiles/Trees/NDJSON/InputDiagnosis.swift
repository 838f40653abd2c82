import StreamDiffCore

/// Tells from the beginning of a file that could not be parsed what it holds, and what the user can do.
package struct InputDiagnosis {
  /// Enough for the longest record.
  static let headBytes = Limits.valueBytes + 4096

  private static let compressors: [(magic: [UInt8], name: String, command: String)] = [
    ([0x1f, 0x8b], "gzip", "zcat"), ([0x28, 0xb5, 0x2f, 0xfd], "zstd", "zstdcat"),
    ([0xfd, 0x37, 0x7a, 0x58, 0x5a], "xz", "xzcat"), (Array("BZh".utf8), "bzip2", "bzcat"),
  ]

  private let kind: String
  /// How to push the content as entries.
  private var remedy: String?
  private var isRecords = false

  /// - Parameter hasKey: whether the user named a key field.
  /// - Returns: `nil` if the file begins as expected, so that the parser's error says it all.
  package init?(head: [UInt8], hasKey: Bool) {
    func pipe(_ command: String) -> String { "pipe `\(command)` into `streamdiff push -`" }
    let text = head.withoutByteOrderMark.drop { JSONScanner.isSpace($0) || $0 == 0x0a }
    let line = text.prefix { $0 != 0x0a }
    let isObject = { (bytes: ArraySlice<UInt8>) in
      bytes.withUnsafeBytes { RecordLine.candidates(in: $0) != nil }
    }
    if let compressor = Self.compressors.first(where: { head.starts(with: $0.magic) }) {
      kind = "\(compressor.name) data"
      remedy = pipe("\(compressor.command) FILE")
    } else if head.starts(with: ExportFormat.magic) {
      kind = "an export"
      remedy = "save it to a file and push that without --key"
    } else if let encoding = Self.wideEncoding(of: head) {
      kind = "\(encoding) text"
      remedy = pipe("iconv -f \(encoding) -t UTF-8 FILE")
    } else if !hasKey, Self.isScannedWithDeadline(line) {
      kind = "the output of `scan --deadlines`"
    } else if isObject(line) {
      var buffer: [UInt8] = []
      guard !hasKey, line.withUnsafeBytes({ (try? EntryLine($0, into: &buffer)) == nil }) else { return nil }
      kind = "records with other fields than a string key and value"
      remedy = "name the key with --key FIELD (\(line.withUnsafeBytes { RecordLine.describeFields(of: $0) }))"
      isRecords = true
    } else if text.prefix(4096).contains(where: { $0 < 0x09 }) {
      kind = "binary data"
    } else if isObject(line.prefix { $0 != 0x0d }) {
      kind = "NDJSON with CR line ends"
      remedy = pipe("tr '\\r' '\\n' < FILE")
    } else if line.first == UInt8(ascii: "[") {
      kind = "a JSON array"
      remedy = pipe("jq -c '.[]' FILE") + " with --key FIELD"
    } else if line.first != UInt8(ascii: "{") {
      kind = "text that is not JSON"
    } else if line.count + 1 < text.count, line.withUnsafeBytes({ RecordLine.isCutOff($0) }) {
      kind = "JSON with objects that span several lines"
      remedy = pipe("jq -c . FILE")
    } else {
      return nil
    }
  }

  private static func isScannedWithDeadline(_ line: ArraySlice<UInt8>) -> Bool {
    let fields = line.withUnsafeBytes { RecordLine.candidates(in: $0) ?? [] }
    let names = Set(fields.map { String(decoding: $0.field, as: UTF8.self) })
    return names.contains("deadline_ms")
      && names.isSubset(of: ["key", "key_base64", "value", "value_base64", "deadline", "deadline_ms"])
  }

  private static func wideEncoding(of head: [UInt8]) -> String? {
    let starts: [([UInt8], String)] = [
      ([0xff, 0xfe, 0, 0], "UTF-32"), ([0xff, 0xfe], "UTF-16"), ([0xfe, 0xff], "UTF-16"),
      ([0x7b, 0, 0x22, 0], "UTF-16LE"), ([0, 0x7b, 0, 0x22], "UTF-16BE"),
    ]
    return starts.first { head.starts(with: $0.0) }?.1
  }

  package var adviceForSource: String {
    "The input looks like \(kind): \(remedy.map { "\($0), or " } ?? "")use --file to sync it as one file"
  }

  var adviceForDestination: String {
    "The file looks like \(kind): \(isRecords ? "use --values, " : "")remove it, or choose another path"
  }
}
