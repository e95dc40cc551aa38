"""Serves two related tables with PostGraphile, and sends a mutation and a nested query."""

import http.client
import json

from common import URL, expect, free_port, server, sql

sql("""
CREATE TABLE author (id serial PRIMARY KEY, name text NOT NULL);
CREATE TABLE book (id serial PRIMARY KEY, author_id int NOT NULL REFERENCES author, title text NOT NULL);
INSERT INTO author (name) VALUES ('Ann')
""")
port = free_port()


def graphql(query):
    connection = http.client.HTTPConnection("127.0.0.1", port)
    connection.request("POST", "/graphql", json.dumps({"query": query}), {"Content-Type": "application/json"})
    answer = json.load(connection.getresponse())
    assert "errors" not in answer, answer
    return answer["data"]


with server(port, "postgraphile", "-c", URL, "--host", "127.0.0.1", "--port", str(port)):
    created = graphql('mutation { createBook(input: {book: {authorId: 1, title: "Pears"}}) { book { title } } }')
    expect(created, {"createBook": {"book": {"title": "Pears"}}})
    authors = graphql("{ allAuthors { nodes { name booksByAuthorId { totalCount nodes { title } } } } }")
    books = {"totalCount": 1, "nodes": [{"title": "Pears"}]}
    expect(authors, {"allAuthors": {"nodes": [{"name": "Ann", "booksByAuthorId": books}]}})
