package local

// Tags returns how many tags the store keeps.
func (c *Cache) Tags() int {
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	return len(c.store.tags)
}
