SELECT a.name FROM posts p JOIN authors a ON a.id = p.author_id WHERE p.id = $1
