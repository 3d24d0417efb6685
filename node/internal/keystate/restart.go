package keystate

// Restart cancels a Run whose Loader hangs, and has its callers begin new loads at once. It does
// not wait for the Loader, and nothing that this returns afterwards is stored. Call it only once
// the Run has begun.
func (ls *Loads) Restart(r *Run) {
	for _, f := range r.flights {
		ls.table.detach(f)
	}
	r.restarted.Store(true)
	r.cancel()
}

// mustStartOver reports whether the callers of a load must begin another one, because of Restart.
func (f *Flight) mustStartOver() bool {
	return f.run.restarted.Load() && (!f.isDone() || f.outcome.Err != nil)
}
