import CStreamDiffProtos
package import NIOCore
package import StreamDiffCore

/// The messages of `Snapshots/Read`, which snapshot.proto describes.
package struct ContentRequest: WireMessage {
  package enum Part: UInt32, Sendable {
    case values, records, leaves, history
  }

  package var keyspace: String
  package var part: Part
  /// `nil` for the newest version.
  package var version: VersionNumber?
  package var readsDeadlines: Bool = false
  package var knownVersion: VersionNumber?
  package var keys: [[UInt8]] = []

  package init(_ part: Part, of keyspace: String) {
    self.part = part
    self.keyspace = keyspace
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__content_request__unpack) {
      message throws(WireError) in
      guard let part = Part(rawValue: message.part.rawValue) else {
        throw WireError(.unsupported, "part \(message.part.rawValue) of a keyspace")
      }
      var request = Self(part, of: try ProtoCoding.string(message.keyspace, "keyspace"))
      if message.version > 0 { request.version = VersionNumber(message.version) }
      if message.known_version > 0 { request.knownVersion = VersionNumber(message.known_version) }
      request.readsDeadlines = message.deadlines != 0
      var reader = LittleEndianReader([UInt8](message.keys))
      while reader.remaining > 0 {
        guard let key = reader.field(.u16), key.count <= Limits.keyBytes else {
          throw WireError(.malformed, "keys has a key that is truncated or too long")
        }
        request.keys.append(key)
      }
      return request
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    var packed: [UInt8] = []
    for key in keys { packed.append(key, prefix: .u16) }
    ProtoCoding.encode(into: &buffer, Streamdiff__V1__ContentRequest(), streamdiff__v1__content_request__init)
    {
      $0.keyspace = $1.string(keyspace)
      $0.part = .init(rawValue: part.rawValue)
      $0.version = version?.rawValue ?? 0
      $0.deadlines = readsDeadlines ? 1 : 0
      $0.known_version = knownVersion?.rawValue ?? 0
      $0.keys = $1.bytes(packed)
    }
  }
}

package struct ContentItem: Hashable, Sendable {
  package let key: [UInt8]
  package let value: [UInt8]

  package init(key: [UInt8] = [], value: [UInt8]) {
    self.key = key
    self.value = value
  }
}

package struct ContentResponse: WireMessage {
  /// A message ends with the item that reaches this plain size.
  package static let plainBytes: Int = 1 << 20
  private static let maximumPlainBytes: Int = 3 << 20

  private var frame: [UInt8]
  private var plainLength: UInt32
  package var files: Int = 0

  /// Compresses the first items, and removes them.
  package init(taking items: inout ArraySlice<ContentItem>) throws(CodecError) {
    var plain: [UInt8] = []
    while plain.count < Self.plainBytes, let item = items.popFirst() {
      plain.append(item.key, prefix: .u16)
      plain.append(item.value, prefix: .u32)
    }
    frame = ChecksumPlace.last.adding(to: try BlockCodec.compress(plain))
    plainLength = UInt32(plain.count)
  }

  private init(frame: [UInt8], plainLength: UInt32, files: Int) {
    self.frame = frame
    self.plainLength = plainLength
    self.files = files
  }

  /// - Returns: `nil` if the message was damaged.
  package func items() -> [ContentItem]? {
    guard plainLength <= Self.maximumPlainBytes, let content = ChecksumPlace.last.content(of: frame),
      let plain = try? content.withUnsafeBytes({ try BlockCodec.decompress($0, plainBytes: Int(plainLength)) }
      )
    else { return nil }
    var reader = LittleEndianReader(plain)
    var items: [ContentItem] = []
    while reader.remaining > 0 {
      guard let key = reader.field(.u16), let value = reader.field(.u32) else { return nil }
      items.append(ContentItem(key: key, value: value))
    }
    return items
  }

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, streamdiff__v1__content_response__unpack) {
      message throws(WireError) in
      Self(
        frame: [UInt8](message.items), plainLength: message.plain_length,
        files: try ProtoCoding.count(message.files, "files"))
    }
  }

  package func encode(into buffer: inout ByteBuffer) {
    ProtoCoding.lend(frame) { data in
      ProtoCoding.encode(
        into: &buffer, Streamdiff__V1__ContentResponse(), streamdiff__v1__content_response__init
      ) { message, _ in
        message.items = data
        message.plain_length = plainLength
        message.files = UInt64(files)
      }
    }
  }
}
