/// A sorted array whose versions share their memory. A change copies the pages that it touches and the list of pages.
package struct PagedArray<Element: Sendable>: RandomAccessCollection, Sendable {
  private static var pageSize: Int { 512 }

  /// None is empty. They begin as slices of one array, so that creating them copies nothing.
  private var pages: [ArraySlice<Element>] = []
  /// For each page, the index after its last element.
  private var ends: [Int] = []

  package init(_ sorted: [Element] = []) { append(splitting: sorted) }

  package var startIndex: Int { 0 }
  package var endIndex: Int { ends.last ?? 0 }

  package subscript(index: Int) -> Element {
    var (page, upper) = (0, ends.count - 1)
    while page < upper {
      let middle = (page + upper) / 2
      if ends[middle] > index { upper = middle } else { page = middle + 1 }
    }
    return pages[page][pages[page].endIndex - (ends[page] - index)]
  }

  /// Inserts, replaces and removes elements.
  ///
  /// - Parameters:
  ///   - changes: sorted, each key once. `nil` removes the element with that key, if there is one.
  ///   - compare: negative if the element precedes the key, and zero if it has that key.
  package func merging<Key>(_ changes: [(key: Key, element: Element?)], compare: (Element, Key) -> Int)
    -> Self
  {
    guard !changes.isEmpty else { return self }
    var result = Self()
    var rest = changes[...]
    for page in pages {
      let last = page[page.endIndex - 1]
      guard let next = rest.first, compare(last, next.key) >= 0 else {
        result.append(page)
        continue
      }
      var merged: [Element] = []
      merged.reserveCapacity(page.count + 1)
      for element in page {
        var isReplaced = false
        while let change = rest.first, case let order = compare(element, change.key), order >= 0 {
          rest.removeFirst()
          if let new = change.element { merged.append(new) }
          isReplaced = order == 0
        }
        if !isReplaced { merged.append(element) }
      }
      result.append(splitting: merged)
    }
    result.append(splitting: rest.compactMap(\.element))
    return result
  }

  private mutating func append(splitting elements: [Element]) {
    let count = (elements.count + Self.pageSize - 1) / Self.pageSize
    for page in 0..<count {
      append(elements[page * elements.count / count..<(page + 1) * elements.count / count])
    }
  }

  /// Joins small neighbours, so that removals do not leave many pages.
  private mutating func append(_ page: ArraySlice<Element>) {
    let end = endIndex + page.count
    if let last = pages.last, last.count + page.count <= Self.pageSize / 2 {
      pages[pages.count - 1] = (Array(last) + page)[...]
      ends[ends.count - 1] = end
    } else {
      pages.append(page)
      ends.append(end)
    }
  }
}
