package memo

// UseGroupOf makes some tags read and remove the stamps of others.
func UseGroupOf(t, other *Tags) { t.group, t.inner, t.store = other.group, other.inner, other.store }
