import CRocksDB
import CRocksDBShims
import StreamDiffCore

extension Database {
  /// Values of this size go to blob files. Smaller ones compress and scan better together, in the blocks of a table.
  static let minimumBlobBytes: UInt64 = 2048

  /// Every release can read blob files, so they need no new data format.
  static func enableBlobFiles(
    in options: OpaquePointer, sizes: TableSizes, cache: OpaquePointer, compresses: Bool
  ) {
    rocksdb_options_set_enable_blob_files(options, 1)
    rocksdb_options_set_min_blob_size(options, minimumBlobBytes)
    // Above the size of a write buffer, so that a flush writes one file.
    rocksdb_options_set_blob_file_size(options, 2 * sizes.file)
    rocksdb_options_set_blob_compression_type(
      options, CInt(compresses ? rocksdb_lz4_compression : rocksdb_no_compression))
    rocksdb_options_set_blob_cache(options, cache)
    streamdiff_rocksdb_read_blobs_ahead(options)
  }

  /// The blob files that belong to the database, oldest first.
  var blobFiles: [BlobFile] {
    var files: [streamdiff_blob_file] = []
    while true {
      let count = streamdiff_rocksdb_blob_files(handle, &files, files.count)
      if count <= files.count {
        return files.prefix(count).map {
          BlobFile(number: $0.number, bytes: $0.bytes, garbage: $0.garbage_bytes)
        }
      }
      files = Array(repeating: streamdiff_blob_file(), count: count)
    }
  }
}

extension BlobFile {
  var name: String {
    let digits = String(number)
    return String(repeating: "0", count: max(0, 6 - digits.count)) + digits + ".blob"
  }
}

extension StorageError {
  /// Whether a table lists a value that its blob file cannot supply. Most of these messages of RocksDB name no file.
  var isBlobDamage: Bool {
    code == .damaged
      && [" blob", "Blob CRC", ".blob", "Column family ID mismatch"].contains(where: detail.contains)
  }
}
