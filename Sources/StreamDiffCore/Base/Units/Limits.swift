/// Bounds that all modules share, in bytes unless the name says otherwise. Bounds of a single module are defined there.
public enum Limits {
  /// A key: long enough for any path, short enough that a page of keys fits a message.
  public static let keyBytes = 8 << 10
  /// A value: one entry is one log record and one message.
  public static let valueBytes = 1 << 20
  /// Plain bytes of one chunk on the wire, whatever chunk size the controller chooses.
  public static let chunkBytes = 1 << 20
  /// One log entry's payload: a value of full size with its key, or a batch of smaller operations.
  public static let commandBytes = 2 << 20
  /// The part of such a payload that precedes the operations of a batch.
  static let batchHeadBytes: Int = 208
  /// Sessions in the replicated state, about 200 bytes each. Further ones are refused until old ones are removed.
  public static let sessionRecords = 1 << 20
  /// One gRPC message: a chunk or a value of maximum size, with its other fields.
  public static let messageBytes = 4 << 20
}
