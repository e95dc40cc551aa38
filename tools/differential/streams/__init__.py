"""Compares the change streams of random transactions with those of PostgreSQL 18.

The changes of the statements must arrive in the same order and in the same transactions. Within one statement, distdb may:

- Send the changes in another order. A model of a subscriber must then find each row, violate none of the source's immediate
  unique indexes, and end with the same rows. A trigger's statements for one row keep their order.
- Split an update into a delete and an insert, if it is part of a cycle of published unique values.
- Send a long value that PostgreSQL calls unchanged, if it is the value that the subscriber has.

Only PostgreSQL logs a message before each statement, which marks the borders. In a routine, the comment `/*border*/` adds one.
distdb sends a transaction with the definitions after its commit, so the comparison leaves out the columns and tables that a
later statement of the transaction adds or drops.
"""
