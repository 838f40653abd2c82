import CStreamDiffProtos
package import NIOCore

/// etcd's entries can be a dozen bytes long, and protobuf-c also keeps the fields that we do not declare.
private let amplification = 40

package struct EtcdEntry: Sendable {
  package let key: [UInt8]
  package let value: [UInt8]
  /// Revisions. In the event of a deletion, `created` is zero.
  package let created: Int64
  package let modified: Int64
  package let hasLease: Bool

  fileprivate init(_ entry: Etcd__Entry) {
    key = [UInt8](entry.key)
    value = [UInt8](entry.value)
    created = entry.create_revision
    modified = entry.mod_revision
    hasLease = entry.lease != 0
  }
}

/// The response to a range or a transaction.
package struct EtcdResponse: Sendable {
  package let cluster: UInt64
  package let revision: Int64
  /// The entries of all reads.
  package private(set) var entries: [EtcdEntry] = []
  /// Whether a transaction's conditions held.
  package private(set) var succeeded = true
  /// Whether the limit cut a range short, and how many keys the whole range has.
  package private(set) var hasMore = false
  package private(set) var count = 0

  package init(range bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, amplification: amplification, etcd__range_response__unpack) {
      message throws(WireError) in
      var response = try Self(message.header)
      response.append(message)
      return response
    }
  }

  package init(transaction bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, amplification: amplification, etcd__txn_response__unpack) {
      message throws(WireError) in
      var response = try Self(message.header)
      response.succeeded = message.succeeded != 0
      for index in 0..<message.n_steps {
        if let read = message.steps[index]?.pointee.read { response.append(read.pointee) }
      }
      return response
    }
  }

  /// Decodes the token of `Authenticate`, or the version of `Status`.
  package static func text(_ bytes: ByteBuffer) throws(WireError) -> String {
    try ProtoCoding.decode(bytes, etcd__text_response__unpack) { message throws(WireError) in
      try ProtoCoding.string(message.text, "text")
    }
  }

  private init(_ header: UnsafeMutablePointer<Etcd__Header>?) throws(WireError) {
    guard let header else { throw WireError(.malformed, "a response of etcd has no header") }
    cluster = header.pointee.cluster_id
    revision = header.pointee.revision
  }

  private mutating func append(_ range: Etcd__RangeResponse) {
    for index in 0..<range.n_entries { entries.append(EtcdEntry(range.entries[index]!.pointee)) }
    hasMore = range.more != 0
    count = Int(range.count)
  }
}

package enum EtcdWatchResponse: Sendable {
  /// In revision order. The response that confirms a new watch has none.
  case events([EtcdEntry])
  /// The reason is empty after a compaction.
  case canceled(reason: String)

  package init(decoding bytes: ByteBuffer) throws(WireError) {
    self = try ProtoCoding.decode(bytes, amplification: amplification, etcd__watch_response__unpack) {
      message throws(WireError) -> Self in
      guard message.canceled == 0 else {
        return .canceled(reason: try ProtoCoding.string(message.cancel_reason, "cancel_reason"))
      }
      var entries: [EtcdEntry] = []
      for index in 0..<message.n_events {
        if let entry = message.events[index]?.pointee.entry { entries.append(EtcdEntry(entry.pointee)) }
      }
      return .events(entries)
    }
  }
}
