package import StreamDiffFiles

/// Which primary serves each hash slot (Redis Cluster specification, "Key distribution model").
/// A standalone server has a single slot.
package struct SlotMap: Equatable, Sendable {
  package static let clusterSlots = 16384

  /// In the order of their first slots.
  package private(set) var primaries: [ServerAddress] = []
  /// For each slot, an index into `primaries`.
  private var owners: [UInt16] = []

  init(standalone server: ServerAddress) {
    primaries = [server]
    owners = [0]
  }

  /// - Parameter reply: the reply of `node` to CLUSTER SLOTS.
  /// - Throws: `.unavailable` unless every slot has one primary. A partial scan would look like deleted keys.
  package init(_ reply: RedisReply, from node: ServerAddress) throws(StoreError) {
    let incomplete = StoreError(
      .unavailable, "the cluster of \(node) does not serve all slots; see `redis-cli --cluster check`")
    for range in reply.elements.map(\.elements).sorted(by: {
      ($0.first?.integer ?? 0) < ($1.first?.integer ?? 0)
    }) {
      guard range.count >= 3, range[0].integer == owners.count, let last = range[1].integer,
        (owners.count..<Self.clusterSlots).contains(last), range[2].elements.count >= 2,
        let primary = Self.address(
          host: range[2].elements[0].text, port: range[2].elements[1].integer, from: node)
      else { throw incomplete }
      let index = primaries.firstIndex(of: primary) ?? primaries.count
      if index == primaries.count { primaries.append(primary) }
      owners += repeatElement(UInt16(index), count: last + 1 - owners.count)
    }
    guard owners.count == Self.clusterSlots else { throw incomplete }
  }

  var isCluster: Bool { owners.count > 1 }
  var slots: Range<Int> { owners.indices }

  func slot(of key: [UInt8]) -> Int { isCluster ? Self.clusterSlot(of: key) : 0 }
  package func primary(of slot: Int) -> ServerAddress { primaries[Int(owners[slot])] }

  /// The node that a MOVED or ASK error names.
  package static func target(of reply: RedisReply, from node: ServerAddress) -> ServerAddress? {
    guard case .error(let text) = reply, let target = text.split(separator: " ").last,
      let colon = target.lastIndex(of: ":")
    else { return nil }
    return address(host: String(target[..<colon]), port: Int(target[colon...].dropFirst()), from: node)
  }

  /// CRC-16/XMODEM of the key, or of its hash tag: the text in its first braces, unless that is empty.
  package static func clusterSlot(of key: [UInt8]) -> Int {
    var hashed = key[...]
    if let open = key.firstIndex(of: UInt8(ascii: "{")),
      let close = key[open...].firstIndex(of: UInt8(ascii: "}")),
      close > open + 1
    {
      hashed = key[(open + 1)..<close]
    }
    return Int(hashed.reduce(0, crc)) % clusterSlots
  }

  /// A hash tag that places a key in the slot. Keys in stores depend on it, so it must never change.
  package static func tag(for slot: Int) -> [UInt8] { Array("{\(tagNumbers[slot])}".utf8) }

  /// For each slot, the smallest number that hashes to it.
  private static let tagNumbers: [Int] = {
    var numbers = [Int](repeating: -1, count: clusterSlots)
    var checksums: [UInt16] = []
    var missing = clusterSlots
    while missing > 0 {
      // The checksum of a number continues that of its leading digits.
      let number = checksums.count
      checksums.append(crc(number < 10 ? 0 : checksums[number / 10], UInt8(ascii: "0") + UInt8(number % 10)))
      let slot = Int(checksums[number]) % clusterSlots
      guard numbers[slot] < 0 else { continue }
      numbers[slot] = number
      missing -= 1
    }
    return numbers
  }()

  private static let crcTable: [UInt16] = (0...255).map { (byte: UInt16) in
    var crc = byte << 8
    for _ in 0..<8 { crc = crc & 0x8000 == 0 ? crc << 1 : (crc << 1) ^ 0x1021 }
    return crc
  }

  private static func crc(_ crc: UInt16, _ byte: UInt8) -> UInt16 {
    (crc << 8) ^ crcTable[Int(crc >> 8) ^ Int(byte)]
  }

  /// An empty host stands for the host of the node that replied.
  static func address(host: String, port: Int?, from node: ServerAddress) -> ServerAddress? {
    port.flatMap { ServerAddress(ServerAddress(host: host.isEmpty ? node.host : host, port: $0).description) }
  }
}
