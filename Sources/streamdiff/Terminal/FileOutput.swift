import StreamDiffCore
import StreamDiffService

extension FileInfo {
  /// A line of `ls`. The columns have fixed widths, because the listing is printed while it arrives.
  var line: String {
    func padded(_ text: String, to width: Int) -> String {
      String(repeating: " ", count: max(0, width - text.count)) + text
    }
    var columns = [isIncomplete && kind == .directory ? "d?????????" : symbolicMode]
    if let archive { columns.append(padded("\(archive.owner):\(archive.group)", to: 11)) }
    columns.append(padded(kind == .regular ? "\(size)" : "-", to: 12))
    if let archive { columns.append(padded(readable(unixTime: archive.seconds), to: 20)) }
    columns.append(PathText.listed(path) + (kind == .link ? " -> \(PathText.listed(target))" : ""))
    if isIncomplete { columns.append("(incomplete)") }
    return columns.joined(separator: "  ")
  }

  var json: JSON {
    let octal = String(mode, radix: 8)
    var members = JSON.key(path, named: "path")
    members += [
      ("type", .string(kind.notation.name)),
      ("mode", digest == nil ? .null : .string(String(repeating: "0", count: 4 - octal.count) + octal)),
      ("size", .number(size)), ("incomplete", .bool(isIncomplete)),
    ]
    if kind == .link { members += JSON.key(target, named: "target") }
    if let archive {
      members += [
        ("uid", .number(Int(archive.owner))), ("gid", .number(Int(archive.group))),
        ("mtime", .number(Int(archive.seconds))), ("mtime_nanos", .number(Int(archive.nanoseconds))),
      ]
      if !archive.hardLink.isEmpty { members += JSON.key(archive.hardLink, named: "hard_link") }
    }
    return .object(members)
  }

  /// The type and the mode as `ls -l` writes them.
  private var symbolicMode: String {
    var text = kind.notation.letter
    for (shift, specialBit, letter) in [(6, 0o4000, "s"), (3, 0o2000, "s"), (0, 0o1000, "t")] {
      let bits = Int(mode) >> shift
      text += bits & 4 == 0 ? "-" : "r"
      text += bits & 2 == 0 ? "-" : "w"
      if Int(mode) & specialBit == 0 {
        text += bits & 1 == 0 ? "-" : "x"
      } else {
        text += bits & 1 == 0 ? letter.uppercased() : letter
      }
    }
    return text
  }
}

extension FileInfo.Kind {
  fileprivate var notation: (letter: String, name: String) {
    switch self {
    case .regular: ("-", "file")
    case .directory: ("d", "directory")
    case .link: ("l", "link")
    case .pipe: ("p", "pipe")
    case .socket: ("s", "socket")
    case .characterDevice: ("c", "character_device")
    case .blockDevice: ("b", "block_device")
    }
  }
}
