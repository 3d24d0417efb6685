package lru

import "unsafe"

// LimitChunks makes c evict when n chunks are in use. It may use a few more while it moves records.
func (c *Cache) LimitChunks(n int) { c.index.chunks.maxUsed = int64(n) }

// KeepFirstPolicy turns the simulations of an empty cache off, so that it always uses S3-FIFO.
func (c *Cache) KeepFirstPolicy() { c.simulations.Init(0) }

// FreeBytes returns how many more bytes c may use before it evicts.
func (c *Cache) FreeBytes() int64 { return c.evictAbove.Load() - c.bytes() }

// PopularBytes returns how much of the budget popular copies take.
func (c *Cache) PopularBytes() int64 { return c.popularBytes() }

// ShardAddress returns the address of the first shard.
func (c *Cache) ShardAddress() uintptr { return uintptr(unsafe.Pointer(c.shards[0])) }
