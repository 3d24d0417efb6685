INSERT INTO authors (name) VALUES ('Ada'), ('Alan');

INSERT INTO posts (author_id, title, body) VALUES
  (1, 'Green tea', 'Let the water cool first.'),
  (1, 'Black tea', 'Four minutes are enough.'),
  (2, 'Coffee', 'Grind it just before you brew it.');
