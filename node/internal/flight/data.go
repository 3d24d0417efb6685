package flight

import "slices"

// Share returns data that came from an origin or from another member, as an Answer has them. They
// are not nil, and have no spare capacity, to which several callers would append.
func Share(data []byte) []byte {
	if data == nil {
		return []byte{}
	}
	return slices.Clip(data)
}
