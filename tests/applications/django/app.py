"""A shop on Django, with Django's own auth and session tables."""
import io
import os
import threading
from decimal import Decimal

import django
from django.conf import settings

settings.configure(
    SECRET_KEY='test', USE_TZ=True, TIME_ZONE='UTC', DEFAULT_AUTO_FIELD='django.db.models.BigAutoField',
    INSTALLED_APPS=['django.contrib.contenttypes', 'django.contrib.auth', 'django.contrib.sessions',
                    'django.contrib.postgres', 'shop'],
    DATABASES={'default': {'ENGINE': 'django.db.backends.postgresql', 'NAME': os.environ['PGDATABASE'],
                           'OPTIONS': {'isolation_level': 2}}})
django.setup()

from django.contrib.auth.models import User
from django.contrib.postgres.aggregates import ArrayAgg, JSONBAgg
from django.core.management import call_command
from django.db import IntegrityError, connection, transaction
from django.db.models import Count, Exists, F, OuterRef, Sum, Window
from django.db.models.functions import Rank, TruncMonth
from shop.models import Line, Order, Product, Tag


def violates(state, work):
    try:
        with transaction.atomic():
            work()
    except IntegrityError as error:
        assert error.__cause__.sqlstate == state, error
    else:
        raise AssertionError(f'expected {state}')


def relations():
    lamp = Product.objects.get()
    assert (lamp.title, lamp.price, lamp.stock_value) == ('Lamp', Decimal('20.00'), Decimal('60.00'))
    desk, chair = Product.objects.bulk_create([
        Product(title='Desk', price=150, stock=40, sizes=[120, 160], attributes={'wood': 'oak', 'legs': {'count': 4}}),
        Product(title='Chair', price=45, attributes={'wood': 'ash'})])
    desk.tags.add(Tag.objects.create(name='office'), Tag.objects.get_or_create(name='wood')[0])
    order = Order.objects.create(customer=User.objects.create(username='ann'), address='192.0.2.7')
    Line.objects.bulk_create([Line(order=order, product=desk, quantity=1), Line(order=order, product=lamp, quantity=2)])
    assert Order.objects.annotate(total=Sum(F('lines__quantity') * F('lines__product__price'))).get().total == 190
    assert Order.objects.select_related('customer').get(address='192.0.2.7').customer.username == 'ann'
    assert Product.objects.get(attributes__legs__count__gte=4, attributes__has_key='wood', sizes__contains=[160]) == desk
    assert Product.objects.get(attributes__contains={'wood': 'ash'}, title__icontains='HAI') == chair
    assert Product.objects.get(~Exists(Line.objects.filter(product=OuterRef('pk')))) == chair
    ranked = Product.objects.annotate(rank=Window(Rank(), order_by='-price')).filter(rank__lte=2).order_by('rank')
    assert list(ranked) == [desk, chair]
    assert desk.tags.aggregate(a=ArrayAgg('name', order_by='name'), b=JSONBAgg('name', order_by='-name')) == {
        'a': ['office', 'wood'], 'b': ['wood', 'office']}
    assert Order.objects.values(month=TruncMonth('placed')).annotate(orders=Count('id')).get()['orders'] == 1
    assert Line.objects.order_by('order_id', '-quantity').distinct('order_id').get().product == lamp
    violates('23514', lambda: Product.objects.create(title='Gift', price=-1))
    violates('23505', lambda: Product.objects.create(title='DESK', price=1))
    violates('23503', lambda: Line.objects.create(order=order, product_id=999, quantity=1))
    with transaction.atomic():
        # The foreign key is deferred, so the line may come before its product.
        Line.objects.create(order=order, product_id=500, quantity=1)
        Product.objects.create(id=500, title='Shelf', price=30)
        violates('23505', lambda: Tag.objects.create(name='wood'))
    assert order.delete()[0] == 4


def concurrent_sales():
    def sell():
        for _ in range(5):
            with transaction.atomic():
                desk = Product.objects.select_for_update().get(title='Desk')
                desk.stock -= 1
                desk.save(update_fields=['stock'])
            Product.objects.filter(title='Desk').update(stock=F('stock') - 1)
        connection.close()

    threads = [threading.Thread(target=sell) for _ in range(4)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert Product.objects.values_list('stock', 'stock_value').get(title='Desk') == (0, 0)


def reflection():
    call_command('makemigrations', check=True, verbosity=0)
    models = io.StringIO()
    call_command('inspectdb', 'shop_line', 'shop_product', stdout=models)
    for expected in ("unique_together = (('order', 'product'),)", "models.ForeignKey('ShopProduct'", 'Shown in the catalog'):
        assert expected in models.getvalue(), models.getvalue()


call_command('migrate', verbosity=0)
relations()
concurrent_sales()
reflection()
call_command('flush', interactive=False, verbosity=0)
assert Tag.objects.create(name='first').id == 1
call_command('migrate', 'shop', 'zero', verbosity=0)
assert not [name for name in connection.introspection.table_names() if name.startswith('shop_')]
