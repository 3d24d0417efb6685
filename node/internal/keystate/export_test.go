package keystate

// Map is a flightMap whose flights have numbers.
type Map struct {
	table   flightMap
	flights map[*Flight]int
}

// Put adds a flight for a key, and returns its number.
func (t *Map) Put(hash uint64, key string) int {
	if t.flights == nil {
		t.flights = make(map[*Flight]int)
	}
	f := &Flight{hash: hash, key: key}
	t.flights[f] = len(t.flights) + 1
	t.table.removeKey(hash, key)
	t.table.add(f)
	return t.flights[f]
}

// Find returns the number of the flight for a key, or 0 if there is none.
func (t *Map) Find(hash uint64, key string) int { return t.flights[t.table.find(hash, key)] }

// Remove removes the flight with a number, and reports whether it was still there.
func (t *Map) Remove(number int) bool {
	for f, n := range t.flights {
		if n == number {
			return t.table.remove(f)
		}
	}
	return false
}

// Clear removes all flights.
func (t *Map) Clear() { t.table.removePrefix("") }

// Len returns the number of flights.
func (t *Map) Len() int { return t.table.count }
