import StreamDiffCore

/// Lists the objects of a layer, with the hash of each block and the first key of each page of the index.
///
///     packs of values | packs of the index | the first key of each page
package struct LayerTable: Hashable, Sendable {
  /// The blocks of several packs, numbered from 0 across all of them.
  package struct Packs: Hashable, Sendable {
    package let all: [Pack]
    /// The number of each pack's first block.
    private let starts: [Int]
    let blockCount: Int

    init(_ all: [Pack]) {
      var (starts, count) = ([Int](), 0)
      for pack in all {
        starts.append(count)
        count += pack.blocks.count
      }
      (self.all, self.starts, blockCount) = (all, starts, count)
    }

    /// - Returns: the pack that has a block, and the block's number within it.
    func locate(_ block: Int) -> (pack: Int, block: Int) {
      let pack = starts.partitioningIndex { $0 > block } - 1
      return (pack, block - starts[pack])
    }

    subscript(block: Int) -> Pack.Block {
      let place = locate(block)
      return all[place.pack].blocks[place.block]
    }
  }

  package let values: Packs
  package let index: Packs
  /// In ascending order, one for each block of `index`.
  package let firstKeys: [[UInt8]]

  package init(values: [Pack], index: [Pack], firstKeys: [[UInt8]]) {
    (self.values, self.index, self.firstKeys) = (Packs(values), Packs(index), firstKeys)
  }

  var objects: [ObjectReference] { (index.all + values.all).map(\.object) }

  /// The first page that may hold `key` or a later key.
  func page(from key: [UInt8]) -> Int {
    max(0, firstKeys.partitioningIndex { KeyOrder.precedes(key, $0) } - 1)
  }

  package var encoded: [UInt8] {
    var writer = FieldWriter()
    for packs in [values, index] { writer.list(packs.all) { $0.write(to: &$1) } }
    for key in firstKeys { writer.counted(key) }
    return writer.bytes
  }

  package init(decoding bytes: [UInt8]) throws(RepositoryError) {
    var reader = FieldReader(bytes[...], of: "a layer's table")
    func packs(largestBlock: Int) throws(RepositoryError) -> Packs {
      Packs(
        try reader.list("number of packs", atMost: bytes.count) { reader throws(RepositoryError) in
          try Pack(from: &reader, largestBlock: largestBlock)
        })
    }
    values = try packs(largestBlock: RepositoryLimits.largestBlockBytes)
    index = try packs(largestBlock: RepositoryLimits.largestPageBytes)
    var keys: [[UInt8]] = []
    for _ in 0..<index.blockCount {
      let key = Array(try reader.counted("length of a key", atMost: Limits.keyBytes))
      guard KeyOrder.precedes(keys.last ?? [], key) else {
        throw reader.malformed("its keys are not in order")
      }
      keys.append(key)
    }
    try reader.end()
    guard !keys.isEmpty else { throw reader.malformed("it has no index") }
    firstKeys = keys
  }
}
