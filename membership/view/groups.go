package view

import (
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"slices"
	"sort"
	"unique"
)

// Group is what a member says about one of its cache groups.
type Group struct {
	Name     uint64 // the hash of the name
	Origin   uint64 // the hash of the origin's ID; 0 matches any origin
	Instance uint32 // differs from that of an earlier group of this name in the same process
	Replicas uint32

	HasLoader bool
	Restoring bool // the member may have an entry of any key
}

// Groups is a packed set of groups. A member may have thousands, and most members have the same.
type Groups string

const groupBytes = 26

// PackGroups returns the set of some groups, whose names must differ. It sorts the slice.
func PackGroups(groups []Group) Groups {
	slices.SortFunc(groups, func(a, b Group) int { return cmp.Compare(a.Name, b.Name) })
	packed, _ := binary.Append(nil, binary.BigEndian, groups) // a Group has a fixed size
	return Groups(packed)
}

// Find returns the group whose name has a hash.
func (gs Groups) Find(name uint64) (g Group, ok bool) {
	i, ok := sort.Find(len(gs)/groupBytes, func(i int) int {
		at := i * groupBytes
		return cmp.Compare(name, binary.BigEndian.Uint64([]byte(gs[at:at+8])))
	})
	if !ok {
		return Group{}, false
	}
	b := []byte(gs[i*groupBytes:][:groupBytes])
	return Group{
		Name:      name,
		Origin:    binary.BigEndian.Uint64(b[8:]),
		Instance:  binary.BigEndian.Uint32(b[16:]),
		Replicas:  binary.BigEndian.Uint32(b[20:]),
		HasLoader: b[24] != 0,
		Restoring: b[25] != 0,
	}, true
}

// MarshalText implements encoding.TextMarshaler.
func (gs Groups) MarshalText() ([]byte, error) {
	return base64.StdEncoding.AppendEncode(nil, []byte(gs)), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (gs *Groups) UnmarshalText(text []byte) error {
	packed, err := base64.StdEncoding.AppendDecode(nil, text)
	*gs = Groups(unique.Make(string(packed)).Value())
	return err
}
