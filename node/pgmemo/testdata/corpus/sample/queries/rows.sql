SELECT id FROM posts WHERE author_id = $1
