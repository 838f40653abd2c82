import Glibc
import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

extension Repo {
  /// "1 version", "2 versions".
  static func count(_ count: Int, _ noun: String) -> String { "\(count) \(noun)\(count == 1 ? "" : "s")" }

  /// Joins ascending version numbers: "v1-v4, v7".
  static func ranges(of numbers: [UInt64]) -> String {
    var runs: [ClosedRange<UInt64>] = []
    for number in numbers {
      if let last = runs.last, last.upperBound + 1 == number {
        runs[runs.count - 1] = last.lowerBound...number
      } else {
        runs.append(number...number)
      }
    }
    return runs.map { "v\($0.lowerBound)" + ($0.count == 1 ? "" : "-v\($0.upperBound)") }.joined(
      separator: ", ")
  }
}

extension RepositoryAddress {
  /// Printable. `nil` unless the address is a directory that exists.
  var absolutePath: String? {
    guard case .directory(let path) = location else { return nil }
    return PathText.resolved(path).map { printable(PathText.bytes($0)) }
  }
}

extension TerminalObserver {
  /// Shows the bytes that arrive from a repository on the network.
  func counting(_ pull: RepositoryPull) -> Self {
    let store = pull.repository.store
    if case .directory = store.address.location { return self }
    var observer = self
    observer.downloadedBytes = { store.meter.bytesArrived }
    return observer
  }
}

extension Catalog {
  var headline: String { "repository \(PathText.display("\(repository.store.address)")): \(protection)" }

  var protection: String {
    let checked = repository.keys.signer == nil ? " (not checked without --trust)" : ""
    let traits = [
      signer.map { "signed by \($0)\(checked)" } ?? "not signed", isEncrypted ? "encrypted" : "not encrypted",
      head.isSingleWriter ? "single writer" : nil,
    ]
    return traits.compactMap(\.self).joined(separator: ", ")
  }

  var jsonMembers: [(String, JSON)] {
    [
      ("id", .string("\(head.id)")), ("generation", .number(head.generation)),
      ("signer", .optional(signer?.description)),
      ("authenticated", .bool(repository.keys.authenticates)), ("encrypted", .bool(isEncrypted)),
      ("single_writer", .bool(head.isSingleWriter)),
    ]
  }
}
