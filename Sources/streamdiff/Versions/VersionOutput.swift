import StreamDiffCore
import StreamDiffService

extension VersionLog {
  var json: [(String, JSON)] { json(with: nil) }

  /// - Parameter remarks: for each version, what channels have done to it; `nil` if that is unknown.
  func json(with remarks: [[String]]?) -> [(String, JSON)] {
    let listed: [JSON] = versions.indices.map { index in
      let notes = remarks.map { [("notes", JSON.array($0[index].map(JSON.string)))] }
      return .object(versions[index].json + (notes ?? []))
    }
    let draft: JSON? = draft.map {
      .object([
        ("writer", .optional($0.writer)), ("retained_bytes", .number($0.retainedBytes)),
      ])
    }
    return [
      ("kind", .string(kind.name)), ("head", .optional(head?.number)),
      ("keep", .number(keep)), ("retained_bytes", .number(retainedBytes)), ("draft", draft ?? .null),
      ("job", .optional(job)), ("index", .number(index.rawValue)),
      ("own_numbers", .optional(ownNumbers)),
      ("versions", .array(listed)),
    ]
  }

  /// - Parameter discard: the quoted command that removes a draft.
  func lines(with remarks: [[String]], discard: String) -> [String] {
    let columns = [
      "VERSION", "CREATED", "ROOT", kind == .directory ? "FILES" : "ENTRIES", "SIZE", "RETAINED", "TAGS",
      "WRITER", "MESSAGE",
    ]
    var rows = [columns] + versions.map { $0.row(kind) }
    var minor: Set<Int> = [2, 7, 8]
    if !remarks.allSatisfy(\.isEmpty) {
      let notes = ["NOTE"] + remarks.map { $0.isEmpty ? "-" : $0.joined(separator: ", ") }
      for index in rows.indices { rows[index].insert(notes[index], at: 7) }
      minor = [2, 8, 9]
    }
    var lines = versions.isEmpty ? [] : TextTable.lines(rows, right: [3, 4, 5], minor: minor)
    lines.append(summary)
    if let ownNumbers { lines.append("note: \(printable(ownNumbers.utf8))") }
    lines += versions.compactMap(\.warning)
    if let job { lines.append("in progress: \(printable(job.utf8))") }
    if let writer = draft?.writer {
      lines.append("draft: \(printable(writer.utf8)) is pushing changes that are not published yet")
    } else if draft != nil, job == nil {
      lines.append(
        "draft: an upload was refused or interrupted, and nothing of it is published; run it again, or use \(discard)"
      )
    }
    return lines
  }

  var summary: String {
    "\(versions.count) version\(versions.count == 1 ? "" : "s"), \(readable(bytes: retainedBytes)) of history, "
      + "keeping \(keep) and all tagged ones"
  }
}

extension VersionLog.Version {
  var json: [(String, JSON)] {
    [
      ("version", .number(number)), ("root", .string("\(root)")), ("entries", .number(entries)),
      ("files", .optional(files)),
      ("bytes", .number(bytes)), ("retained_bytes", .number(retainedBytes)),
      ("created", .string(readable(timestamp: created))), ("writer", .string(writer)),
      ("message", .string(message)), ("tags", .array(tags.map { .string($0) })),
      ("former_tags", .array(formerTags.map { .string($0) })), ("unfinished_push", .bool(hasUnfinishedPush)),
    ]
  }

  var warning: String? {
    guard hasUnfinishedPush else { return nil }
    return "warning: \(name) holds an unfinished push, so its files may be from two releases; "
      + "`deploy` refuses it"
  }

  fileprivate func row(_ kind: KeyspaceKind) -> [String] {
    let count = EntryCount(kind, entries: entries, files: files)
    let cells = [
      name, readable(timestamp: created), String("\(root)".prefix(12)), count.cell, readable(bytes: bytes),
      readable(bytes: retainedBytes), (tags + formerTags.map { "(\($0))" }).joined(separator: ","), writer,
      message,
    ]
    return cells.map { $0.isEmpty ? "-" : printable($0.utf8) }
  }
}

/// Prints a diff page by page, as lines or as one JSON object.
struct DiffListing {
  private let keyspace: KeyspaceName
  private let isJSON: Bool
  private var names: String?
  private var counts: [VersionDiff.Change.Kind: Int] = [:]
  /// The part of `counts` that is directories, which the text counts apart from the files.
  private var directories: [VersionDiff.Change.Kind: Int] = [:]

  init(keyspace: KeyspaceName, isJSON: Bool) {
    self.keyspace = keyspace
    self.isJSON = isJSON
  }

  mutating func add(_ page: VersionDiff) {
    var text = ""
    if isJSON, names == nil {
      text =
        "{\"keyspace\":\"\(keyspace)\",\"from\":\(page.from.number),\"to\":\(page.to.number),\"changes\":["
    }
    names = "\(page.from.name) to \(page.to.name)"
    for change in page.changes {
      // Only the top directory of an archive has an empty path.
      let key = change.key.isEmpty ? Array("./".utf8) : change.key
      if isJSON {
        let fields = JSON.key(key, named: page.kind == .directory ? "path" : "key")
        if !counts.isEmpty { text += "," }
        text += JSON.object(fields + [("change", .string(change.kind.rawValue))]).text
      } else {
        text += "\(change.kind.rawValue)\(change.kind == .added ? "    " : "  ")\(PathText.listed(key))\n"
      }
      counts[change.kind, default: 0] += 1
      if page.kind == .directory, key.last == UInt8(ascii: "/") { directories[change.kind, default: 0] += 1 }
    }
    Output.write(Array(text.utf8))
  }

  func finish() {
    let totals = [VersionDiff.Change.Kind.added, .changed, .deleted].map {
      ($0.rawValue, (counts[$0] ?? 0) - (isJSON ? 0 : directories[$0] ?? 0))
    }
    if isJSON { return Output.print("]," + totals.map { "\"\($0)\":\($1)" }.joined(separator: ",") + "}") }
    let others = directories.values.reduce(0, +)
    let rest = others == 0 ? "" : "; also \(others) \(others == 1 ? "directory" : "directories")"
    Output.note("\(names ?? "diff"): \(totals.map { "\($1) \($0)" }.joined(separator: ", "))\(rest)\n")
  }
}
