package snapshot

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// The journals prove that a restore is safe, whatever the age of the file. So irreplaceable entries
// have no maximum age by default. If the proof fails, their file is set aside for the operator. It
// is never restored then, because the member no longer collects the writes that it lacks.

var errTooOld = errors.New("the snapshot is too old")

// checkAge returns an errTooOld if a file is older than Config.MaxAge.
func (n *Node) checkAge(index *pb.Index) error {
	age := since(index.Saved)
	if age <= n.cfg.MaxAge {
		return nil
	}
	return fmt.Errorf("%w: its age of %v exceeds the limit of %v", errTooOld, age.Truncate(time.Second)+time.Second, n.cfg.MaxAge)
}

// hasMaxAge reports whether Config.MaxAge applies to the group.
func (k *Keeper) hasMaxAge() bool { return !k.IsIrreplaceable || k.Node.cfg.LimitsAll }

// deadline returns when a restore from the file is given up. Without a maximum age, that is when
// the member stops answering for the process that has saved it.
func (s *source) deadline(isIrreplaceable bool) time.Time {
	n := s.node
	switch {
	case s.isParked():
		return time.Now().Add(apartFor)
	case isIrreplaceable && !n.cfg.LimitsAll:
		return n.born.Add(n.answersFor())
	}
	return time.Unix(0, s.index.Saved).Add(n.cfg.MaxAge)
}

// dropIfTooOld gives up a restore that has not begun if its file is too old for the group, and
// reports whether it did.
func (r *restore) dropIfTooOld(k *Keeper) bool {
	err := r.node.checkAge(r.index)
	if err == nil || !k.hasMaxAge() {
		return false
	}
	r.show(Dropped, err.Error())
	r.finish()
	if r.section.Entries > 0 {
		r.node.cfg.Logger.Warn().Err(err).Str("group", k.Name).Int64("entries", r.section.Entries).
			Msg("cannot use the snapshot; starting with an empty cache")
	}
	return true
}

// keepFile sets the file aside if the section may have irreplaceable entries. It must be called
// before a restore is given up, while the file is open.
func (r *restore) keepFile() {
	if !r.isParked() && !r.isReplaceable.Load() && r.node.isWorthKeeping(r.reader, r.section) {
		r.node.dir.setAside(r.name)
	}
}

// isWorthKeeping reports whether a section has an entry that was written and has not expired. A
// file does not say which groups have an origin, but those without one have only such entries.
func (n *Node) isWorthKeeping(file *reader, section *pb.Section) bool {
	if n.cfg.LimitsAll && n.checkAge(file.index) != nil {
		return false
	}
	age, found := max(since(file.index.Saved), 0), false
	err := file.entries(section, func(_ []byte, e *entry) bool {
		_, lives := e.life.Aged(age)
		found = lives && hlc.IsWrite(e.version)
		return !found
	})
	return found || err != nil // the entries after a corrupt block may be intact
}

// keepUnfinished calls keepFile for the restores that end with this process. kept has the files
// that the next one restores.
func (n *Node) keepUnfinished(kept []*pb.Kept) {
	for _, s := range n.sources {
		if slices.ContainsFunc(kept, func(k *pb.Kept) bool { return string(k.Name) == s.name }) {
			continue
		}
		for _, r := range s.restores {
			if !r.finished.Load() {
				r.keepFile()
			}
		}
	}
}

// unfinishedEntries counts the entries that wait for their restore, and may be irreplaceable.
func (n *Node) unfinishedEntries() (entries int64) {
	for _, s := range n.sources {
		for _, r := range s.restores {
			if !r.finished.Load() && !r.isReplaceable.Load() {
				entries += r.section.Entries
			}
		}
	}
	return entries
}

// giveUpOthers removes the files in use that Open has found, but for some. It sets those aside that
// may have irreplaceable entries, and returns how many it has found.
func (n *Node) giveUpOthers(names []string) int {
	others := n.dir.others(names)
	for _, name := range others {
		if n.isFileWorthKeeping(name) {
			n.dir.setAside(name)
		}
		n.dir.remove(name)
	}
	return len(others)
}

func (n *Node) isFileWorthKeeping(name string) bool {
	file, size, err := n.dir.open(name)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist) // another user may be able to read it
	}
	defer file.Close()
	r, err := newReader(file, size)
	if err != nil {
		return !errors.Is(err, errCorrupt) // a later release may be able to read it
	}
	return slices.ContainsFunc(r.index.Sections, func(s *pb.Section) bool { return n.isWorthKeeping(r, s) })
}
