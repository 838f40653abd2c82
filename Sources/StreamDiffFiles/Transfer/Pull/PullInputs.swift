import Glibc
import StreamDiffCore
import Synchronization

/// A local file or directory that a pull needs, such as a key.
package struct PullInput: Sendable {
  /// What a message calls it, such as its flag.
  package let name: String
  package let path: String
  /// A keyspace may update any other input, but never a part of the repository that the pull reads.
  package let isRepository: Bool
  /// Whether it may hold a credential, so that a push warns of it, and must not follow a link to it.
  package let isSecret: Bool
  /// Whether it is a CA file, so that a push warns of the private keys beside it.
  package let isAuthority: Bool

  /// - Returns: `nil` without a path.
  package init?(
    _ name: String, _ path: String?, isRepository: Bool = false, isSecret: Bool = false,
    isAuthority: Bool = false
  ) {
    guard let path else { return nil }
    (self.name, self.path, self.isRepository, self.isSecret) = (name, path, isRepository, isSecret)
    self.isAuthority = isAuthority
  }

  /// The entries that opening the path relies on and that lie in `destination`: each link on the way, and the input itself.
  /// Their paths are relative and end in "/" for a directory; that of the destination itself is empty. Blocks.
  fileprivate func entries(in destination: String) -> [[UInt8]] {
    var (top, status) = (stat(), stat())
    guard stat(PathText.cString(destination), &top) == 0 else { return [] }
    return Self.resolve(path).compactMap { names, isDirectory in
      // Inodes tell the destination under any of its names.
      let depth = (0...names.count).last {
        lstat(PathText.cString(Self.absolute(names[..<$0])), &status) == 0
          && (status.st_dev, status.st_ino) == (top.st_dev, top.st_ino)
      }
      return depth.map { Array((names[$0...] + (isDirectory ? [[]] : [])).joined(separator: [slash])) }
    }
  }

  /// Follows a path as the kernel does.
  /// - Returns: the names from the root to each link and to the end; nothing if the path leads nowhere.
  private static func resolve(_ path: String) -> [(names: [[UInt8]], isDirectory: Bool)] {
    guard PathText.exists(path), let start = path.hasPrefix("/") ? "/" : PathText.resolved(".") else {
      return []
    }
    var rest = Array(
      PathText.bytes("\(start)/\(path)").split(separator: slash).map { [UInt8]($0) }.reversed())
    var (names, links) = ([[UInt8]](), [[[UInt8]]]())
    var target = [CChar](repeating: 0, count: Int(PATH_MAX))
    while links.count <= maximumLinks, let name = rest.popLast() {
      if name == Array("..".utf8) { _ = names.popLast() }
      if name == Array("..".utf8) || name == Array(".".utf8) { continue }
      names.append(name)
      let length = readlink(PathText.cString(absolute(names[...])), &target, Int(PATH_MAX))
      guard length > 0 else { continue }
      let bytes = target[..<length].map { UInt8(truncatingIfNeeded: $0) }
      links.append(names)
      names.removeLast(bytes[0] == slash ? names.count : 1)
      rest += bytes.split(separator: slash).map { [UInt8]($0) }.reversed()
    }
    return links.map { ($0, false) } + [(names, PathText.exists(path + "/"))]
  }

  private static func absolute(_ names: ArraySlice<[UInt8]>) -> String {
    "/" + PathText.string(Array(names.joined(separator: [slash])))
  }
}

extension CopiedLinks {
  init(sparing inputs: [PullInput]) {
    self.init(secrets: inputs.filter { !$0.isAuthority }.map { ($0.name, $0.path) })
  }
}

private let slash = UInt8(ascii: "/")
/// Linux follows no more links in one path.
private let maximumLinks = 40

/// Keeps a pull from deleting its inputs. It excludes those that lie in the destination and that the keyspace lacks, or
/// refuses the pull where that would not do.
final class InputKeeper: Sendable {
  /// The rounds of a continuous pull report each path once.
  private let reported = Mutex<Set<[UInt8]>>([])

  /// - Returns: the run with the exclusions that it needs.
  func protect(
    in dest: TransferLocation, _ given: PullRun, pulling keyspace: KeyspaceName,
    from client: any PullClient,
    _ observer: any TransferObserver
  ) async throws -> PullRun {
    guard case .path(let destination) = dest, !given.options.inputs.isEmpty else { return given }
    let found = await FileThreads.run {
      given.options.inputs.flatMap { input in input.entries(in: destination).map { (input, $0) } }
    }
    guard !found.isEmpty else { return given }
    try await client.open()
    let kind = try await client.kind(of: keyspace)
    var run = given
    var options: PullOptions { run.options }
    for (input, entry) in found {
      let subject = "\(input.name) \(PathText.display(input.path))"
      if entry.isEmpty, input.isRepository || kind == .plain {
        throw ClientFailure(
          .refused, "\(destination) is \(subject), which the pull would destroy: choose another path")
      }
      guard kind == .directory, options.deletions != .none || input.isRepository,
        let path = options.layout == nil ? entry : options.layout?.replacedPath(of: entry), !path.isEmpty,
        try !options.exclusions().contains(path)
      else { continue }
      let name = BytePath(path).withoutSlash

      var present: [[UInt8]] = []
      for each in [name, name + [slash]] where try await client.hasEntry(each, in: keyspace) {
        present.append(each)
      }
      if present.contains(path), !input.isRepository {
        run.updatedInputs.insert(path)
        continue
      }
      let pattern = Exclusions.pattern(matching: name)
      func refusal(_ cause: String) -> ClientFailure {
        ClientFailure(
          .refused,
          "\(subject) lies in \(cause): move it elsewhere, or add --exclude '\(PathText.display(pattern))'")
      }
      guard options.layout == nil else {
        throw refusal("a deployed tree, and the next one would lack it")
      }
      // An empty directory in the place of a repository loses nothing by the exclusion.
      if present == [path] {
        let next = try await client.entries(after: path + [0, 0xff], limit: 1, in: keyspace).first
        if next?.key.starts(with: path) != true { present = [] }
      }
      guard present.isEmpty else {
        throw refusal("\(destination), where the keyspace has other content at \(printable(name))")
      }
      run.options.exclude.append(pattern)
      guard try options.exclusions().contains(path) else {
        throw refusal("\(destination), under a name that is not UTF-8")
      }
      if reported.withLock({ $0.insert(path).inserted }) {
        observer.warn(
          "keeps \(printable(path)) in \(destination) although the keyspace lacks it, because it belongs to \(subject)"
        )
      }
    }
    return run
  }
}
