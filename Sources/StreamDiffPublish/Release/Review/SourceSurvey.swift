import StreamDiffCore

/// Adds the `SourceFacts` that need the scanned content of a source to those of its `WalkSurvey`. All functions block.
struct SourceSurvey {
  private let source: DirectorySource
  /// The path of the source without links, with a final "/".
  private let root: [UInt8]?

  init(of source: DirectorySource) {
    self.source = source
    root = PathText.resolved(source.location.path).map { PathText.bytes($0 + "/") }
  }

  func complete(_ facts: inout SourceFacts) {
    let named = Set(facts.secrets)
    var hasOutsideContent = false
    for entry in source.content.entryArray {
      if entry.isPrivateKey, !named.contains(entry.path) { facts.secrets.append(entry.path) }
      guard case .link(let target) = entry.content else { continue }
      if leadsIntoSource(target) {
        facts.inwardLinks.append(entry.path)
      } else if entry.outwardTarget != nil, exists(entry.path) {
        facts.outwardLinks.append(entry.path)
        hasOutsideContent = true
      } else if source.fileBytes == 0, target.first == UInt8(ascii: "/"), exists(entry.path) {
        hasOutsideContent = true
      }
    }
    facts.secrets.sort { KeyOrder.precedes($0, $1) }
    facts.openFiles = source.openFiles()
    facts.isHollow = source.files > 0 && source.fileBytes == 0 && !hasOutsideContent
    if facts.indexPage == .elsewhere, exists(SourceFacts.indexPage) { facts.indexPage = .present }
    facts.databases = source.incompleteDatabases()
  }

  /// Whether a path of the source leads to something on this host.
  private func exists(_ path: [UInt8]) -> Bool {
    PathText.exists("\(source.location.path)/\(PathText.string(path))")
  }

  private func leadsIntoSource(_ target: [UInt8]) -> Bool {
    guard let root, target.first == UInt8(ascii: "/") else { return false }
    let text = PathText.string(target)
    if PathText.resolved(text).map({ PathText.bytes($0 + "/") }) == root { return true }
    // The target may be missing, or be another link.
    let parent = ScanCacheFile.resolve(PathText.split(text).directory)
    return parent.map { PathText.bytes($0 + "/").starts(with: root) } ?? false
  }
}
