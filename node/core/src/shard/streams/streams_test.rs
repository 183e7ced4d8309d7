//! Stream readers on one shard.
