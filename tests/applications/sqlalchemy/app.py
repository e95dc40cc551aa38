"""An issue tracker on SQLAlchemy, migrated by Alembic."""
import sqlalchemy as sa
from alembic import command
from alembic.autogenerate import compare_metadata
from alembic.config import Config
from alembic.migration import MigrationContext
from sqlalchemy.dialects.postgresql import JSONB, insert
from sqlalchemy.orm import DeclarativeBase, Session, joinedload, mapped_column, relationship

engine = sa.create_engine('postgresql+psycopg://')


class Base(DeclarativeBase):
    pass


class Project(Base):
    __tablename__ = 'projects'
    id = mapped_column(sa.Integer, sa.Identity(), primary_key=True)
    name = mapped_column(sa.String(40), nullable=False, unique=True)
    issues = relationship('Issue', passive_deletes=True, order_by='Issue.id')


class Issue(Base):
    __tablename__ = 'issues'
    id = mapped_column(sa.BigInteger, primary_key=True)
    project_id = mapped_column(sa.ForeignKey('projects.id', ondelete='CASCADE'), nullable=False, index=True)
    parent_id = mapped_column(sa.BigInteger, sa.ForeignKey('issues.id', ondelete='SET NULL'))
    title = mapped_column(sa.Text, nullable=False, comment='One line')
    state = mapped_column(sa.Enum('open', 'started', 'closed', name='issue_state'), nullable=False, server_default='open')
    points = mapped_column(sa.Integer, sa.CheckConstraint('points > 0', name='points_positive'))
    fields = mapped_column(JSONB, nullable=False, server_default='{}')
    revision = mapped_column(sa.Integer, nullable=False, server_default='0', server_onupdate=sa.FetchedValue())
    __table_args__ = (
        sa.Index('open_titles', 'project_id', 'title', unique=True, postgresql_where=sa.text("state = 'open'")),)


def migrate(step, target):
    config = Config()
    config.set_main_option('script_location', 'migrations')
    with engine.connect() as connection:
        config.attributes['connection'] = connection
        step(config, target)


def fails(state, work):
    try:
        work()
    except sa.exc.DBAPIError as error:
        assert error.orig.sqlstate == state, error
    else:
        raise AssertionError(f'expected {state}')


def relations(session):
    root = session.scalars(sa.select(Issue)).one()
    assert (root.points, root.state) == (8, 'open')
    session.add_all([
        Issue(project_id=1, parent_id=root.id, title='Levels', points=3, fields={'labels': ['lsm', 'disk']}),
        Issue(project_id=1, parent_id=2, title='Tiers', points=5, state='closed')])
    root.state = 'started'
    session.commit()
    assert root.revision == 1
    assert session.scalars(sa.select(Issue.title).order_by(Issue.state)).all() == ['Levels', 'Compaction', 'Tiers']
    assert session.scalar(sa.select(Issue.title).where(Issue.fields['labels'].contains(['lsm']))) == 'Levels'
    assert session.scalar(sa.select(Issue.fields['labels'][1].astext).where(Issue.id == 2)) == 'disk'
    tree = sa.select(Issue.id, Issue.points).where(Issue.parent_id.is_(None)).cte(recursive=True)
    tree = tree.union_all(sa.select(Issue.id, Issue.points).join(tree, Issue.parent_id == tree.c.id))
    assert session.scalar(sa.select(sa.func.sum(tree.c.points))) == 16
    project = session.scalars(sa.select(Project).options(joinedload(Project.issues))).unique().one()
    assert [issue.id for issue in project.issues] == [1, 2, 3]
    upsert = insert(Issue).values(project_id=1, title='Levels', points=13)
    upsert = upsert.on_conflict_do_update(index_elements=['project_id', 'title'], index_where=sa.text("state = 'open'"),
                                          set_={'points': upsert.excluded.points})
    assert session.execute(upsert.returning(Issue.id, Issue.points, Issue.revision)).one() == (2, 13, 1)

    def add_in_savepoint(**values):
        with session.begin_nested():
            session.add(Issue(title='Other', **values))

    fails('23514', lambda: add_in_savepoint(project_id=1, points=0))
    fails('23503', lambda: add_in_savepoint(project_id=9))
    session.commit()


def transactions():
    with Session(engine) as first, Session(engine) as second:
        next_issue = sa.select(Issue.id).order_by(Issue.id).limit(1).with_for_update(skip_locked=True)
        assert (first.scalar(next_issue), second.scalar(next_issue)) == (1, 2)
        fails('55P03', lambda: second.scalar(sa.select(Issue).where(Issue.id == 1).with_for_update(nowait=True)))
    serializable = engine.execution_options(isolation_level='SERIALIZABLE')
    with Session(serializable) as first, Session(serializable) as second:
        for number, session in enumerate((first, second)):
            assert session.scalar(sa.select(sa.func.count()).where(Issue.state == 'open')) == 1
            session.execute(insert(Issue).values(project_id=1, title=f'Skew {number}'))
        first.commit()
        fails('40001', second.commit)


def reflection():
    with engine.connect() as connection:
        context = MigrationContext.configure(connection, opts={'compare_server_default': True})
        assert (differences := compare_metadata(context, Base.metadata)) == [], differences
    inspector = sa.inspect(engine)
    assert inspector.get_view_names() == ['open_issues']
    assert inspector.get_enums()[0]['labels'] == ['open', 'started', 'closed']
    assert inspector.get_check_constraints('issues')[0]['sqltext'] == 'points > 0'


migrate(command.upgrade, 'head')
with Session(engine) as main:
    relations(main)
    transactions()
    reflection()
    main.execute(sa.delete(Project))
    assert main.scalar(sa.select(sa.func.count(Issue.id))) == 0
migrate(command.downgrade, 'base')
assert sa.inspect(engine).get_table_names() == ['alembic_version']
