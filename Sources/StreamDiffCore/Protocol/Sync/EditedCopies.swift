/// Finds the new file that is a renamed and edited copy of a deleted one: each has at least half of the other's pieces.
/// The deletion guards of push, pull and mirror share this rule.
package struct EditedCopies: Sendable {
  /// The lowest pieces of a new file. They are a random sample, because IDs are hashes.
  package struct Sample: Sendable {
    private static let capacity = 32

    package private(set) var ids: [ContentID] = []
    /// The number of all pieces of the file.
    package private(set) var pieces = 0

    /// - Parameter contents: the file's pages and pieces, sorted.
    package init(_ contents: ArraySlice<ContentID> = []) {
      for id in contents { add(id) }
    }

    /// Takes the file's pages and pieces in rising order.
    package mutating func add(_ id: ContentID) {
      guard id.isPiece else { return }
      pieces += 1
      if ids.count < Self.capacity { ids.append(id) }
    }
  }

  /// `nil` once a file has accounted for a deleted one.
  private var files: [Sample?]
  /// For a sampled piece, the index of the last file that has it.
  private var owners: [ContentID: Int] = [:]

  package init(among added: [Sample]) {
    files = added
    for (index, file) in added.enumerated() { for id in file.ids { owners[id] = index } }
  }

  /// Takes the copy of a deleted file, so that it accounts for no other.
  /// - Parameter contents: the deleted file's pages and pieces, sorted.
  /// - Returns: the index of the new file.
  package mutating func takeCopy(of contents: ArraySlice<ContentID>) -> Int? {
    let pieces = contents.count(where: \.isPiece)
    for index in Set(contents.compactMap { owners[$0] }).sorted() {
      guard let new = files[index] else { continue }
      let shared = new.pieces * new.ids.count(where: contents.has) / new.ids.count
      guard 2 * shared >= max(pieces, new.pieces) else { continue }
      files[index] = nil
      return index
    }
    return nil
  }
}

extension ArraySlice<ContentID> {
  /// Searches sorted IDs.
  package func has(_ id: ContentID) -> Bool {
    let index = partitioningIndex { $0 >= id }
    return index < endIndex && self[index] == id
  }
}
